package firewall

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/nft"
)

// Port is a port of the host.
type Port struct {
	Protocol string `json:"protocol"` // "tcp" or "udp"
	Number   uint16 `json:"port"`
}

func (p Port) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

// Mapping is a port that mknetd or the plugin portmap has published.
type Mapping struct {
	Port
	Host netip.Addr // zero: all addresses of the host
	To   netip.AddrPort
	// Held: a socket of mknetd serves the clients at ::1 and fe80::/10, to which the kernel would route no reply.
	Held bool
}

var protocolNames = map[byte]string{unix.IPPROTO_TCP: "tcp", unix.IPPROTO_UDP: "udp"}

// Names that portmap uses with its backends iptables and nftables.
const portmapChain, portmapTable = "CNI-HOSTPORT-DNAT", "cni_hostport"

// Publishes returns true if a change in this chain can change the result of Published.
func Publishes(table, chain string) bool {
	return table == portmapTable || table == "nat" && (chain == portmapChain || chain == "PREROUTING" || strings.HasPrefix(chain, "CNI-DN-"))
}

// Published returns portmap's ports in the family, also those of other networks. Runtimes tell them only
// to portmap, so its rules are the one source.
func (f *Firewall) Published(ctx context.Context) ([]Mapping, error) {
	all, err := f.publishedInIPTables(ctx)
	for _, chain := range []string{"hostports", "hostip_hostports"} {
		rules, failed := nft.Rules(f.family, portmapTable, chain)
		if failed != nil && !f.legacy { // a legacy host may have no nf_tables
			err = failed
		}
		for _, r := range rules {
			all = append(all, mappingOf(r.Exprs))
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read the published ports: %w", err)
	}
	return slices.DeleteFunc(all, func(m Mapping) bool {
		return !m.To.IsValid() || m.Number == 0 || !slices.Contains(protocols, m.Protocol)
	}), nil
}

// mappingOf reads a rule like "ip daddr 192.0.2.1 tcp dport 8080 dnat to 10.66.0.2:80". The
// sizes of the values tell them apart.
func mappingOf(rule []nft.Expression) (m Mapping) {
	var to netip.Addr
	for _, e := range rule {
		switch e := e.(type) {
		case *expr.Cmp:
			switch len(e.Data) {
			case 1:
				m.Protocol = protocolNames[e.Data[0]]
			case 2:
				m.Number = binary.BigEndian.Uint16(e.Data)
			case 4, 16:
				m.Host, _ = netip.AddrFromSlice(e.Data)
			}
		case *expr.Immediate:
			if len(e.Data) == 2 {
				m.To = netip.AddrPortFrom(to, binary.BigEndian.Uint16(e.Data))
			} else {
				to, _ = netip.AddrFromSlice(e.Data)
			}
		}
	}
	return m
}
