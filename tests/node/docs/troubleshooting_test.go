package docs

import (
	"encoding/hex"
	"fmt"
	"net"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const (
	troubleshootingPage = repository + "/docs/troubleshooting.md"
	diagnosisPage       = repository + "/docs/reference/diagnosis.md"
)

// TestTroubleshooting runs the later blocks of the page in their order, on a host with the child "web". First it
// compares the child's links, routes and chains with the reference.
func TestTroubleshooting(t *testing.T) {
	netlab.Clean(t)
	netlab.Uplink(t, 1500)
	install(t)
	putInPath(t, "journalctl", "true")
	ns := netlab.New(t)
	const cni = `echo '{"cniVersion": "1.0.0", "name": "kernels", "type": "mk-cni"}' |
		CNI_COMMAND=$0 CNI_CONTAINERID=web CNI_NETNS=$1 CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin /opt/cni/bin/mk-cni`
	netlab.Shell(t, cni, "ADD", ns.Path())
	defer netlab.Shell(t, cni, "DEL", ns.Path())

	netlab.Contains(t, netlab.Run(t, "mknetd", "endpoints", "web"), "\n  path: "+ns.Path())
	wantChainsOfReference(t)

	out := paste(t, Blocks(t, troubleshootingPage, "## Examine an endpoint", "sh"))
	netlab.Contains(t, out, "-A MKNET-TO ", "-A MKNET-MASQUERADE ")
	wantMatches(t, out,
		`mkv\w+@.* mtu 1500 .* group \d+`,
		`(?m)^172\.30\.0\.2 via 198\.19\.\S+ dev mkv`,
		`(?m)^100:.* to 172\.30\.0\.0/\d+ lookup main`,
		`(?s)mkhost0@.*inet 198\.19\..*eth0: <.*POINTOPOINT.*inet 172\.30\.0\.1/30 `,
		`(?s)default via .*172\.30\.0\.0/30 dev eth0`,
		`iif eth0 lookup 7300`)
	if links := netlab.Run(t, "ip", "link", "show"); strings.Contains(links, " mkv") {
		t.Errorf("the page has not deleted the endpoint:\n%s", links)
	}
}

func wantChainsOfReference(t *testing.T) {
	wantMatches(t, netlab.Run(t, "iptables", "-S", "FORWARD"),
		`^-P FORWARD \w+\n-A FORWARD -m devgroup .*not the verdict.*(\n-A FORWARD -m devgroup .*){2}\n?$`)
	rules := netlab.Run(t, "iptables-save")
	wantMatches(t, rules,
		`-A MKNET-FWD-\w\w -i mkv\w+ .*-g MK-`,
		`-A MK-\w+ ! -s 172\.30\.0\.2/32 .*-j DROP\n.*-g MKNET-PASS`,
		`-A MKNET-PASS .*169\.254\.169\.254 .*-j REJECT.*(\n-A MKNET-PASS .*)*not the verdict.*-j ACCEPT`,
		`-A MKNET-TO .*verdict: a child accepts .*-j DROP`,
		`-A MKNET-FROM -o `+netlab.UplinkName+` -j RETURN\n.*back to the sender.*\n.*verdict: .*-j DROP`,
		`-A MKNET-POST-172\.30\.0 -s 172\.30\.0\.2/32 .*-g MKNET-MASQUERADE`,
		`-A MKNET-MASQUERADE .*-j MASQUERADE`)

	// The reference names the chains of another endpoint generation.
	digits := regexp.MustCompile("-[0-9a-f]+`")
	reference := digits.ReplaceAllString(read(t, diagnosisPage), "-X`")
	for _, chain := range regexp.MustCompile(`(?m)^:(MK\S+)`).FindAllStringSubmatch(rules, -1) {
		if !strings.Contains(reference, digits.ReplaceAllString("`"+chain[1]+"`", "-X`")) {
			t.Errorf("%s lacks the chain %s", diagnosisPage, chain[1])
		}
	}
}

// The cut also stops connections that are older than the child's first policy. A start of mknetd reconciles every
// endpoint, and must not undo it.
func TestCutOneChildOff(t *testing.T) {
	n := node.NewDual(t)
	useNode(t, n)
	web := n.BootWorkload(t, "multikernel", "web", nil)
	other := n.BootWorkload(t, "multikernel", "other", nil)
	steps := Examples(read(t, Excerpt(t, troubleshootingPage, "## Cut one child off")))
	if len(steps) != 2 {
		t.Fatalf("the section has %d blocks, want the cut and its undoing", len(steps))
	}

	wantOnline := func() {
		for _, f := range netlab.Families {
			netlab.MustPing(t, web.Namespace, f.Internet)
			netlab.MustPing(t, nil, web.AddrIn(f))
		}
	}
	wantOnline()
	var open [][2]net.Conn // sender and receiver
	for _, f := range netlab.Families {
		client, server := n.ConnectIn(t, web, f)
		open = append(open, [2]net.Conn{client, server}, [2]net.Conn{server, client})
	}
	for _, ends := range open {
		sendByte(t, ends[0])
		netlab.Must(t, ends[1].SetReadDeadline(time.Now().Add(node.Patience)))
		_, err := ends[1].Read(make([]byte, 1))
		netlab.Must(t, err)
	}

	wantCut := func() {
		for _, ends := range open {
			sendByte(t, ends[0])
			if _, err := netlab.Arrived(t, ends[1]); err == nil {
				t.Errorf("the open connection from %s still carries data", ends[0].LocalAddr())
			}
		}
		for _, f := range netlab.Families {
			netlab.MustNotPing(t, web.Namespace, f.Internet)
			netlab.MustNotPing(t, nil, web.AddrIn(f))
			netlab.MustPing(t, other.Namespace, f.Internet)
		}
	}
	paste(t, steps[0].Text)
	wantCut()
	n.Stop(t)
	n.Start(t)
	wantCut()

	paste(t, steps[1].Text)
	wantOnline()
}

func sendByte(t *testing.T, c net.Conn) {
	t.Helper()
	netlab.Must(t, c.SetWriteDeadline(time.Now().Add(node.Patience)))
	_, err := c.Write([]byte("!"))
	netlab.Must(t, err)
}

func TestBugReportHasNoToken(t *testing.T) {
	n := node.New(t)
	useNode(t, n)
	putInPath(t, "journalctl", "cat "+n.Dir+"/mknetd.log")
	child := n.Boot(t, n.Add(t, "web", netlab.New(t), "eth0"), "boot-1")

	recipe := Blocks(t, Excerpt(t, troubleshootingPage, "## Report a bug"), "", "sh")
	report := paste(t, recipe+"cat mknet-report.txt")
	netlab.Contains(t, report, "mknetd version ", "connected", "hostLink: ", "event=attached", "-A MKNET-TO ")
	token := read(t, child.Token()) // raw bytes or hexadecimal digits
	if strings.Contains(report, strings.TrimSpace(token)) || strings.Contains(report, hex.EncodeToString([]byte(token))) {
		t.Errorf("the report has the child's token:\n%s", report)
	}
}

// paste runs blocks of the page in an empty directory, which also stands in for /var/log.
func paste(t *testing.T, blocks string) string {
	t.Helper()
	script := `cd "$0"` + "\n" + strings.ReplaceAll(blocks, "/var/log/", "./")
	return netlab.Run(t, "bash", "-euo", "pipefail", "-c", script, t.TempDir())
}

// useNode makes the commands of a page reach this node's mknetd.
func useNode(t *testing.T, n *node.Node) {
	putInPath(t, "mknetd",
		fmt.Sprintf(`[ "$1" = --version ] || set -- "$@" --config %s; exec %s "$@"`, n.Config, n.Daemon))
	putInPath(t, "mk-shim", "exec "+n.Shim+` "$@"`)
}

func putInPath(t *testing.T, name, script string) {
	dir := t.TempDir()
	netlab.Must(t, os.WriteFile(dir+"/"+name, []byte("#!/bin/sh\n"+script+"\n"), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

func wantMatches(t *testing.T, text string, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(text) {
			t.Errorf("nothing matches %s in:\n%s", pattern, text)
		}
	}
}
