package names

import (
	"fmt"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
)

// Below a wildcard, a sandbox chooses each byte of a name.
func testOddNames(t *testing.T, l *lab) {
	b := l.box(t, to("*.bytes.test", 80))
	var spelled []string
	for i, c := range []byte(" \t\n\x1b\x7f\"$<\\`") {
		name := string([]byte{'a', c}) + ".bytes.test"
		l.set(name, fmt.Sprint("203.0.113.", 1+i))
		b.resolves(name)
		spelled = append(spelled, fmt.Sprintf(` a\%03d.bytes.test `, c))
	}
	for _, command := range []string{"flows", "flows --summary", "addresses"} {
		netlab.Contains(t, l.Command(append(strings.Fields(command), b.Name)...), spelled...)
	}
	b.gets(dns.RCodeNameError, "a \x9b.test")
	netlab.Contains(t, l.Command("top", "--pages", "1", "-o", "wide"), `a\032\155.test`)
}
