package names

import (
	"fmt"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
)

func (b *box) edit(action string, words ...string) {
	b.t.Helper()
	args := []string{"policy", action, "--config", b.lab.Config, b.ep.Generation.String()}
	netlab.Run(b.t, b.lab.Daemon, append(args, words...)...)
}

func testDenials(t *testing.T, l *lab) {
	const shared, behindAlias = "203.0.113.21", "203.0.113.22"
	l.set("*.shop.test", shared)
	l.set("door.test", "paste.evil.test")
	l.set("paste.evil.test", behindAlias)

	for _, mode := range []string{"enforce", "audit"} {
		b := l.box(t)
		b.edit("allow", "*:80-82")
		b.edit("deny", "*.evil.test", "mail.shop.test:81")
		b.edit(mode)
		b.gets(dns.RCodeNameError, "door.test")
		netlab.Contains(t, words(b.flows("--verdict", "deny")), "paste.evil.test endpoint deny[", "!*.evil.test")

		t.Log("no other name of an address lifts the denial of a port")
		b.resolves("www.shop.test", "mail.shop.test", "cdn.shop.test")
		b.isRefused(81, shared)
		b.reaches(80, shared)

		t.Log("the denial of a whole name leaves the other names of its address open")
		b.edit("deny", "www.shop.test")
		b.gets(dns.RCodeNameError, "www.shop.test")
		b.reaches(82, shared)
	}

	t.Log("a long list takes more entries and denials")
	var entries []string
	for i := range 2000 {
		entries = append(entries, fmt.Sprintf("n%d.shop.test:80", i))
	}
	b := l.box(t)
	b.edit("allow", "-f", netlab.WriteFile(t, strings.Join(entries, "\n")))
	b.edit("deny", "n7.shop.test")
	b.edit("allow", "more.shop.test:81")
	b.gets(dns.RCodeNameError, "n7.shop.test")
	b.resolves("n1999.shop.test", "more.shop.test")
	b.reaches(80, shared)
	b.reaches(81, shared)
}
