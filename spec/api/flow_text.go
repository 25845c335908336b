package api

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"mknet/internal/text/quote"
)

// Text returns the columns that `mknetd flows` prints for a verdict: verdict, protocol, Target, name and rule. For
// lost records it returns their number and the cause.
func (f Flow) Text() string {
	if f.Verdict != FlowsLost {
		return fmt.Sprintf("%-5s %-4s %-21s %-20s %s", f.Verdict, f.Protocol, f.Target(), cmp.Or(f.Name, "-"),
			quote.ASCII(strings.TrimSpace(f.Rule+" "+f.Entry)))
	}
	why := "the endpoint had used up its share of the kernel's buffer"
	switch f.Note {
	case FlowsExpired:
		why = "newer ones have replaced them"
	case FlowsTooFast:
		why = "these queries exceeded names.rate, and did not leave the node"
	}
	return fmt.Sprintf("lost  %d records: %s", f.Count, why)
}

// Target returns a flow's peer and port, or a query's type.
func (f Flow) Target() string {
	switch ingress := f.Direction == "ingress"; {
	case f.Protocol == FlowDNS:
		return f.QueryType
	case ingress && f.Port != 0:
		return fmt.Sprintf(":%d<-%s", f.Port, f.Peer)
	case ingress:
		return "<-" + f.Peer.String()
	case f.Port != 0:
		return netip.AddrPortFrom(f.Peer, f.Port).String()
	}
	return f.Peer.String()
}
