package allowlist

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"mknet/spec/policy"
)

func describe(l List) string {
	var all []string
	for _, r := range l.Rules {
		text := cmp.Or(r.To[0].Domain, r.To[0].CIDR.String()) + " " + r.Protocol.String()
		for _, p := range r.Ports {
			text += strings.TrimSuffix(fmt.Sprintf(" %d-%d", p.From, p.To), fmt.Sprint("-", p.From))
		}
		all = append(all, text+map[bool]string{true: " private"}[r.To[0].Private])
	}
	for _, port := range l.HostPorts {
		all = append(all, fmt.Sprint("host ", port))
	}
	return strings.Join(all, ", ") + strings.Repeat("!", len(l.Warnings))
}

const both = "a.test tls 443, b.test tls 443"

// A '!' stands for a warning.
var meanings = map[string]string{
	"": "", "a.test,b.test": both, "a.test, b.test,": both, " a.test\tb.test ": both, "a.test\r\nb.test\r\n": both, "a.test\rb.test": both,
	`"a.test";"b.test"`: both, "\ufeff# c.test\n- a.test # c.test\n\n- B.Test.": both, "a.test\u00a0b.test/": both,
	"a.test:80,443":                                                "a.test http 80, a.test tls 443",
	"a.test:80, 443/TCP,53/udp,b.test":                             "a.test tcp 80, a.test tcp 443, a.test udp 53, b.test tls 443",
	"a.test:8000-8099 a.test:*/udp":                                "a.test tcp 8000-8099, a.test udp 1-65535",
	"a.test/icmp b.test:22/private":                                "a.test icmp, b.test tcp 22 private",
	"*.Bücher.example faß.example":                                 "*.xn--bcher-kva.example tls 443, xn--fa-hia.example tls 443",
	"HTTPS://a.test/ http://b.test":                                "a.test tls 443, b.test http 80",
	"https://u:p@a.test:8443/x?y":                                  "a.test tls 8443!",
	"https://*.a.test ssh://a.test:443":                            "*.a.test tls 443, a.test tls 443",
	"git@a.test:team/x.git":                                        "a.test tcp 22!",
	"https://[2001:db8::1]":                                        "2001:db8::1/128 tcp 443",
	"192.0.2.1:5432,192.0.2.0/24":                                  "192.0.2.1/32 tcp 5432, 192.0.2.0/24 tcp 443",
	"192.0.2.0/24:53/udp 2001:DB8::1":                              "192.0.2.0/24 udp 53, 2001:db8::1/128 tcp 443",
	"[2001:db8::/32]:80 2001:db8::/32:81":                          "2001:db8::/32 tcp 80, 2001:db8::/32 tcp 81",
	"localhost:5432,80 127.0.0.1:80 [::1]:81-82 redis://LOCALHOST": "host 80, host 81, host 82, host 5432, host 6379",
	"---\nhttps://a.test,https://u@b.test":                         both,
	"*":                                                            "* tls 443",
	"*,a.test:22":                                                  "* tls 443, a.test tcp 22",
	"- '*'\n- a.test:22":                                           "* tls 443, a.test tcp 22",
	"*\na.test:22":                                                 "* tls 443, a.test tcp 22",
	"a.test;;b.test":                                               both,
	"a;b":                                                          "a tls 443, b tls 443!!",
	"a.test ingress:80":                                            "a.test tls 443, ingress http 80!",
	"npm":                                                          "npm tls 443!",
	"10-1":                                                         "10-1 tls 443!",
	"1-20/udp":                                                     "1-20 udp 443!",
}

func TestMeanings(t *testing.T) {
	for text, want := range meanings {
		if l, err := Parse(Options{Host: true}, text); describe(l) != want || err != nil {
			t.Errorf("%q means %q, %v; want %q", text, describe(l), err, want)
		}
		if IsList([]byte(text)) != (text != "") {
			t.Errorf("a file with %q counts as a policy", text)
		}
	}
	for _, text := range []string{"egress:\n- {}", `{"egress":[]}`, "# a\r\negressDefault: reject", "egres:", "# a.test"} {
		if IsList([]byte(text)) {
			t.Errorf("a file with %q counts as a list", text)
		}
	}
}

func TestRefusals(t *testing.T) {
	for text, want := range map[string]string{
		"a.test 80": "a colon", "80": "needs a name", ":80,443": "needs a name", "a.test:80\n443": `line 2: "443"`,
		"a.test:0": "from 1 to", "a.test:9-8": "from 1 to", "a.test:": "from 1 to", "a.test:65536": "from 1 to",
		"a.test/path": "cannot name a path", "a.test/tcp/udp": "may follow", "a.test:1/icmp": "no ports", "192.0.2.1/tls": "needs tcp",
		"192.0.2.1/24": "192.0.2.0/24 for the network", "192.0.2.256": "want an address", "[fe80::1%a]": "want an address",
		"ftp://u:secret@a.test/?secret": "needs a port", "https://u:secret/x@a.test": "no valid URL", "u:secret@a.test": "needs a URL",
		"https://a.test/?x=1,b.test": "a comma", "https://u:secret,x@a.test": "a comma", "127.0.0.1": "localhost:PORT", "0.0.0.0:80": "localhost:PORT",
		"localhost:*": "at most 256", "..a.test": "label", "＊.test": "international", "a\x1b.test": `\x1b`,
		strings.Repeat("a.test ", 40000): "at most",
	} {
		if _, err := Parse(Options{Host: true}, text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40q: %v; want %q", text, err, want)
		}
	}
}

// Each list gives a valid policy, and Entry is the inverse.
func FuzzParse(f *testing.F) {
	for text := range meanings {
		f.Add(text)
	}
	for _, text := range []string{"*", "a.test:443/tcp", "A.test.:8443/tls", "_x.a.test:53/udp", "cafe:80", "localhost:80"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		l, _ := Parse(Options{Idle: true}, text)
		for _, r := range l.Rules {
			spec, _ := json.Marshal(policy.SecurityGroupSpec{}.Allowing(r))
			if _, err := policy.ParseOwn(spec); err != nil {
				t.Fatalf("%q gives %s: %v", text, spec, err)
			}
			if len(r.Ports) == 0 || r.Ports[0].From != r.Ports[0].To {
				continue
			}
			entry := Entry(r.To[0], r.Protocol, r.Ports[0].From)
			if again, _ := Parse(Options{}, entry); entry != "" && !reflect.DeepEqual(again.Rules[0], r) {
				t.Fatalf("%v is written as %q", r, entry)
			}
		}
	})
}
