package allowlist

import (
	"fmt"
	"slices"
	"testing"

	"mknet/spec/policy"
)

// protocolsAt returns the protocols of the rules that have the port.
func protocolsAt(s Set, port uint16) (found []policy.Protocol) {
	for _, g := range Grants(s.Rules...) {
		if slices.ContainsFunc(g.Ports, func(p policy.PortRange) bool { return p.From <= port && port <= p.To }) {
			found = append(found, g.Protocol)
		}
	}
	return found
}

func TestEveryRangeKeepsItsChecks(t *testing.T) {
	checked := map[uint16]policy.Protocol{80: policy.HTTP, 443: policy.TLS}
	edges := []uint16{1, 79, 80, 81, 442, 443, 444, 65535}
	for i, from := range edges {
		for _, to := range edges[i:] {
			for _, form := range []string{"a.test:%d-%d", "*.a.test:%d-%d/private", "a.test:%d-%d/tcp", "192.0.2.1:%d-%d"} {
				entry := fmt.Sprintf(form, from, to)
				parsed := mustParse(t, Options{}, entry).Set
				stored, err := ReadWords(parsed.Words())
				if err != nil {
					t.Fatalf("%s: %v", entry, err)
				}
				for _, port := range edges {
					var want []policy.Protocol
					if from <= port && port <= to {
						want = []policy.Protocol{policy.TCP}
					}
					if want != nil && checked[port] != 0 && form != "a.test:%d-%d/tcp" && form != "192.0.2.1:%d-%d" {
						want[0] = checked[port]
					}
					wantText(t, fmt.Sprint(entry, " at port ", port), protocolsAt(parsed, port), fmt.Sprint(want))
					wantText(t, fmt.Sprint(entry, ", stored, at port ", port), protocolsAt(stored, port), fmt.Sprint(want))
				}
			}
		}
	}
}

func TestOnlyTCPOptsOutOfACheck(t *testing.T) {
	for entry, want := range map[string]string{
		"a.test:*": "[tls]", ".test:22,400-500": "[tls tls]", "http://a.test:443": "[tls]", "ssh://a.test:443": "[tls]",
		"tcp://a.test:443": "[tcp]", "a.test:*/tcp": "[tcp]",
	} {
		wantText(t, entry, protocolsAt(mustParse(t, Options{}, entry).Set, 443), want)
	}
}

func TestDenialOfARangeStaysWhole(t *testing.T) {
	wantText(t, "words", mustParse(t, Options{}, "!a.test:80 !b.test:400-500").Words(), "[!a.test:80 !b.test:400-500]")
}
