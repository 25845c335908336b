package policy

import (
	"cmp"
	"errors"
	"fmt"
)

// ExpectIPv6 makes OpenDatapath open the data path with IPv6.
func (n *Node) ExpectIPv6() { n.ebpf.ipv6.Store(true) }

// EnableIPv6 lets the open data path and its table serve IPv6. Only they keep the neighbour
// discovery of endpoints from the host, so there is no IPv6 without them.
func (n *Node) EnableIPv6() error {
	n.changing.Lock()
	defer n.changing.Unlock()
	dp := n.Datapath()
	if dp == nil {
		return fmt.Errorf("it needs the eBPF data path: %w", cmp.Or(n.datapathTrouble(), errors.New("not open yet")))
	}
	return dp.EnableIPv6()
}
