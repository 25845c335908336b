package summary

import (
	"net/netip"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

type connection struct {
	generation endpoint.Generation
	peer       netip.AddrPort
	sourcePort uint16
}

// Hellos leaves one record for each connection under a tls rule. The record of the SYN only
// guesses the name from the address, so that of a hello replaces it. Its zero value is ready.
type Hellos struct{ held map[connection]api.Flow }

// Next returns the records of a page that no later one can replace.
func (h *Hellos) Next(flows []api.Flow) (settled []api.Flow) {
	if h.held == nil {
		h.held = map[connection]api.Flow{}
	}
	for _, f := range flows {
		c := connection{f.Generation, netip.AddrPortFrom(f.Peer, f.Port), f.SourcePort}
		switch earlier, held := h.held[c]; {
		case f.Protocol == api.FlowTLS && f.Note != api.FlowMidstream:
			delete(h.held, c)
			settled = append(settled, f)
		case !f.TLS:
			settled = append(settled, f)
		default:
			if h.held[c] = f; held {
				settled = append(settled, earlier)
			}
		}
	}
	return settled
}

// Rest returns the other records, after the last page.
func (h *Hellos) Rest() (flows []api.Flow) {
	for _, f := range h.held {
		flows = append(flows, f)
	}
	h.held = nil
	return flows
}
