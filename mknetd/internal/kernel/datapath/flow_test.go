package datapath

import (
	"errors"
	"net/netip"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
)

// Flow is one direction of an admitted flow at one endpoint.
type Flow struct {
	Source, Destination         netip.Addr
	SourcePort, DestinationPort uint16 // ICMP queries: the identifier, twice
	Protocol                    policy.Protocol
	Hook                        policy.Direction
	Reply                       bool  // the direction of the replies
	State                       uint8 // TCP: 1 NEW, 2 ESTABLISHED, 3 FIN_WAIT; else 0
}

// Flows lists the admitted flows that have not expired.
func (p *PolicyMaps) Flows() ([]Flow, error) {
	now, err := monotonic()
	if err != nil {
		return nil, err
	}
	var out []Flow
	idle := tcpIdle()
	add := func(k flowKey, v bpf.ProgramCt) error {
		if int64(now-v.Seen) <= int64(flowTTL(k, v, idle)) { // also if the host has started within the hour
			out = append(out, Flow{
				Hook: policy.Direction(k.Hook), Reply: v.Flags&1 != 0, Source: bpf.AddrOf(k.Saddr), Destination: bpf.AddrOf(k.Daddr),
				SourcePort: bpf.Port(k.Sport), DestinationPort: bpf.Port(k.Dport),
				Protocol: policy.Protocol(k.Proto), State: v.State,
			})
		}
		return nil
	}
	err = errors.Join(p.eachFlow(add), p.eachOverflow(add))
	return out, err
}
