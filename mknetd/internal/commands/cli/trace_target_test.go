package cli

import (
	"strings"
	"testing"

	"mknet/mknetd/internal/commands/subcmd"
)

func TestTraceTargets(t *testing.T) {
	isEndpoint := func(name string) bool { return name == "My.app" || name == "10.66.0.2/16" || name == "shop/icmp" }
	for words, want := range map[string]string{
		"Example.org.":                   "example.org:443",
		"example.org icmp":               "example.org icmp",
		"example.org/icmp":               "example.org icmp",
		"example.org:53 udp":             "example.org:53 udp",
		"example.org:80,443":             "example.org:80, example.org:443",
		"bücher.example:123/udp/private": "xn--bcher-kva.example:123 udp",
		"http://me:secret@example.org/a": "example.org:80",
		"git@example.org:team/a.git":     "example.org:22",
		"http://web:8080/":               "web:8080",
		"My.app":                         "My.app",
		"My.app:53/udp":                  "My.app:53 udp",
		"shop/web/icmp":                  "shop/web icmp",
		"shop/icmp":                      "shop/icmp",
		"web@10.66.0.2:80":               "web@10.66.0.2:80",
		"ab03:40312":                     "ab03:40312",
		"10.66.0.2/16":                   "10.66.0.2/16",
		"192.0.2.1":                      "192.0.2.1",
		"192.0.2.1/icmp":                 "192.0.2.1 icmp",
		"[2001:db8::1]":                  "2001:db8::1",
		"[2001:db8::1]:53/udp":           "[2001:db8::1]:53 udp",
		"fd00::1/icmp":                   "fd00::1 icmp",
		"http://localhost:3000":          "localhost:3000",
		"localhost":                      "refused",
		"":                               "refused",
		"web:http":                       "refused",
		"*.example.org":                  "refused",
		"192.0.2.0/24":                   "refused",
		"example.org:1-9":                "refused",
		"example.org:53/udp tcp":         "refused",
		"example..org":                   "refused",
	} {
		to, proto, _ := strings.Cut(words, " ")
		targets, err := traceTargets(to, proto, isEndpoint)
		var got []string
		for _, target := range targets {
			got = append(got, strings.TrimSpace(target.String()+" "+target.protocol))
		}
		if err != nil && subcmd.Status(err) == subcmd.ExitUsage {
			got = []string{"refused"}
		}
		if strings.Join(got, ", ") != want {
			t.Errorf("%q: got %q (%v), want %s", words, got, err, want)
		}
	}
}
