package firewall

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
)

// The chains for the ports that mknetd publishes itself. A host gets them with its first such port.
// Running hosts have these names, so keep them.
const (
	portsChain   = "MKNET_PORTS"
	hairpinChain = "MKNET_HAIRPIN"
)

// forwardChains lead published ports to their endpoints.
func (f *Firewall) forwardChains() []chain {
	if !f.forwards {
		return nil
	}
	var limited, ports, hairpins []string
	if f.family == endpoint.IPv4 { // an endpoint would reply to its own loopback
		hairpins = append(hairpins, "-s 127.0.0.0/8 "+devgroup+toAny+"-j MASQUERADE")
	}
	for m, count := range runs(f.ports.Forwards) {
		if m.Host.IsLoopback() && f.relaysLoopback(m) {
			continue
		}
		if m.From.IsValid() {
			limited = append(limited, f.forwardRule(m, count))
		} else {
			ports = append(ports, f.forwardRule(m, count))
		}
		hairpins = append(hairpins, fmt.Sprintf("-s %s -d %[1]s -j MASQUERADE", only(m.To.Addr())))
	}
	return []chain{
		{chainID{"nat", portsChain}, append(limited, ports...)},
		{chainID{"nat", hairpinChain}, slices.Compact(hairpins)},
	}
}

// relaysLoopback reports whether the clients at the host's loopback are left to mknetd's socket.
func (f *Firewall) relaysLoopback(m Mapping) bool {
	return m.Held && (f.family == endpoint.IPv6 || f.loopbackGuarded)
}

func (f *Firewall) forwardRule(m Mapping, count int) string {
	var rule string
	if m.From.IsValid() {
		rule += "-s " + m.From.String() + " "
	} else if m.Held && f.family == endpoint.IPv6 {
		rule += "! -s fe80::/10 "
	}
	if m.Host.IsValid() {
		rule += "-d " + only(m.Host) + " "
	} else if f.relaysLoopback(m) {
		rule += "! -d " + f.loopback + " "
	}
	target := m.To.String()
	if count > 1 { // each port keeps its number
		target = m.To.Addr().String()
	}
	numbers := span{int(m.Number), int(m.Number) + count - 1}.text(":")
	return fmt.Sprintf("%s-p %s -m %[2]s --dport %s -j DNAT --to-destination %s", rule, m.Protocol, numbers, target)
}

// forwardJumps returns the jumps of PREROUTING and OUTPUT in the table nat.
func (f *Firewall) forwardJumps() []string {
	if !f.forwards {
		return nil
	}
	return []string{"-m addrtype --dst-type LOCAL -m comment --comment " + portsComment + " -j " + portsChain}
}

// runs yields the first of each row of ports that are the same on both sides, and its length. A row needs one rule.
func runs(all []Mapping) iter.Seq2[Mapping, int] {
	all = slices.SortedFunc(slices.Values(all), func(a, b Mapping) int {
		return cmp.Or(a.To.Addr().Compare(b.To.Addr()), cmp.Compare(a.Protocol, b.Protocol), a.Host.Compare(b.Host),
			a.To.Compare(b.To), cmp.Compare(a.Number, b.Number))
	})
	follows := func(m, next Mapping) bool {
		keepsNumber := m.Number == m.To.Port()
		m.Number++
		m.To = netip.AddrPortFrom(m.To.Addr(), m.Number)
		return keepsNumber && m == next
	}
	return func(yield func(Mapping, int) bool) {
		for rest := all; len(rest) > 0; {
			count := 1
			for count < len(rest) && follows(rest[count-1], rest[count]) {
				count++
			}
			if !yield(rest[0], count) {
				return
			}
			rest = rest[count:]
		}
	}
}
