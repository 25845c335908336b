package cli

import (
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// testRunReport is a part of TestRunConfinesTheNetwork, which has the node.
func testRunReport(t *testing.T, r runner) {
	// With ndots:5, as in a cluster, a program tries the search domain first.
	searching := []string{"env", "RES_OPTIONS=ndots:5", "curl", "-sS"}
	t.Run("search domains are no denials", func(t *testing.T) {
		args := append([]string{"--name", "searcher", "--allow", "a.example.com"}, searching...)
		if _, messages := r.want(t, 0, append(args, "https://a.example.com")...); messages != "" {
			t.Errorf("a command that lacks nothing has messages:\n%s", messages)
		}
		netlab.Contains(t, r.Command("flows", "searcher", "--verdict", "deny", "--summary"), " a.example.com ", "(only with .corp.test .lan.test)")
		lines := r.Command("flows", "searcher", "--verdict", "deny")
		if netlab.Contains(t, lines, " a.example.com ", "(only with .corp.test .lan.test)"); strings.Count(lines, "\n") > 1 {
			t.Errorf("one lookup has several lines:\n%s", lines)
		}
		netlab.Contains(t, r.Command("flows", "searcher", "--verdict", "deny", "-o", "json"), `"a.example.com.corp.test"`, `"a.example.com.lan.test"`)
		_, messages := r.want(t, 6, append(args, "https://a.example.com", "https://a.example.com.au")...)
		_, denied, _ := strings.Cut(messages, "mknetd: denied")
		netlab.Contains(t, denied, "a.example.com.au")
	})
	t.Run("a file without rules", func(t *testing.T) {
		_, messages := r.want(t, 6, "-f", netlab.WriteFile(t, "egressDefault: reject"), "curl", "-s", "https://b.example.com")
		netlab.Contains(t, messages, "b.example.com")
	})
	t.Run("audit", func(t *testing.T) {
		_, messages := r.want(t, 0, "-f", netlab.WriteFile(t, "egressDefault: audit"), "--allow", "a.example.com", "--name", "audited",
			"env", "RES_OPTIONS=ndots:5", "curl", "-sS", "https://a.example.com", "https://other.test", "https://b.example.com")
		netlab.Contains(t, strings.Join(strings.Fields(messages), " "), "allowed only by audit", "audit b.example.com ")
		if strings.Contains(messages, "a.example.com") || strings.Contains(messages, "other.test.lan.test") {
			t.Errorf("the list has an allowed name, or a line for a search domain:\n%s", messages)
		}
	})
	t.Run("a NetworkACL is named", func(t *testing.T) {
		acl := func(rules string) string {
			file := netlab.WriteFile(t, node.Document("NetworkACL", "top", "{egress: ["+rules+"]}")+
				node.Document("Attachment", "top", "{networkACLRef: {name: top}, pools: [pods]}"))
			netlab.Contains(t, r.Command("policy", "apply", "-f", file), "networkacl/top")
			return file
		}
		cmd, in, _ := r.begin(t, "echo ready; cat", "--name", "below", "--allow", "*.example.com")
		acl("{priority: 1, action: deny, domain: b.example.com}, {priority: 2, action: allow}")
		_, messages := r.want(t, 6, "--allow", "b.example.com", "curl", "-s", "https://b.example.com")
		netlab.Contains(t, messages, "hint: NetworkACL/top spec.egress[0] has denied b.example.com")
		r.WantTrace(t, "below", "b.example.com:443", "DROPPED", "denied by NetworkACL/top spec.egress[0]")
		file := acl("{priority: 1, action: allow, domain: a.example.com}")
		r.WantTrace(t, "below", "b.example.com:443", "DROPPED", "the NetworkACL allows only other names")
		netlab.Contains(t, r.Command("policy", "delete", "-f", file), "deleted")
		in.Close()
		netlab.Must(t, cmd.Wait())
	})
	t.Run("address does not lift a ceiling", func(t *testing.T) {
		netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
			rules := `egress: [{to: [{domain: a.example.com, address: "` + f.Site() + `"}, {domain: "*"}], protocol: tcp}]`
			own := netlab.WriteFile(t, rules)
			cmd, in, _ := r.begin(t, "echo ready; cat", "--name", "earlier", "-f", own)
			for port, status := range map[int]int{22: 7, 443: 0} {
				acl := netlab.WriteFile(t, node.Document("NetworkACL", "top", fmt.Sprintf(`{egress: [`+
					`{priority: 1, action: allow, domain: "*.example.com", protocol: tcp, ports: [{port: 443}]}, `+
					`{priority: 2, action: allow, cidr: "%s", protocol: tcp, ports: [{port: %d}]}]}`, f.Site()+f.Pick("/32", "/128"), port))+
					node.Document("Attachment", "top", "{networkACLRef: {name: top}, pools: [pods]}"))
				group := netlab.WriteFile(t, node.Document("SecurityGroup", "handed", "{"+rules+"}")+
					node.Document("Attachment", "handed", "{securityGroupRefs: [{name: handed}], endpoints: [{name: earlier}]}"))
				ofACL := runWithInput(t, r.Node, "", "policy apply -f "+acl)
				netlab.Contains(t, ofACL.stdout, "created")
				ofGroup := runWithInput(t, r.Node, "", "policy apply --dry-run -f "+group)
				_, ofRun := r.want(t, status, "-f", own, "curl", "-sS", "https://a.example.com")
				for who, messages := range map[string]string{"the policy of earlier": ofACL.stderr, "SecurityGroup/handed": ofGroup.stderr, "policy": ofRun} {
					if strings.Contains(messages, who+": a.example.com resolves to a loopback address, because NetworkACL/top") != (status != 0) {
						t.Errorf("port %d, the warnings about %s:\n%s", port, who, messages)
					}
				}
				netlab.Contains(t, r.Command("policy", "delete", "-f", acl), "deleted")
			}
			in.Close()
			netlab.Must(t, cmd.Wait())
		})
	})
	t.Run("twenty tls names at one address", func(t *testing.T) {
		var names []string
		for i := range 20 {
			names = append(names, fmt.Sprintf("n%d.example.com", i))
		}
		netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
			// All lookups come first, so no connection follows the lookup of its own name.
			job := `getent ` + f.Pick("ahostsv4", "ahostsv6") + ` "$@" >/dev/null &&
				curl -sS --connect-to "::$0" "https://n[0-20].example.com"`
			out, messages := r.want(t, 35, append([]string{"--allow", strings.Join(names, ","), "sh", "-c", job, netlab.At(f.Site(), 443)}, names...)...)
			if want := "this is " + strings.Join(names, "\nthis is ") + "\n"; out != want {
				t.Errorf("got\n%s%s\nwant\n%s", out, messages, want)
			}
			netlab.Contains(t, messages, "n20.example.com")
		})
	})
	t.Run("pipes can be opened by name", func(t *testing.T) {
		cmd := r.command(t, "sh", "-c", "cat /dev/stdin >/dev/stdout && echo late >/dev/stderr && ! test -r /dev/stdout")
		cmd.Stdin = strings.NewReader("text")
		if out, messages := wantStatus(t, cmd, 0); out != "text" || messages != "late\n" {
			t.Errorf("output %q, messages %q", out, messages)
		}
	})
}
