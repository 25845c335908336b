package summary

import (
	"iter"
	"maps"
	"net/netip"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

type connection struct {
	generation endpoint.Generation
	peer       netip.AddrPort
	sourcePort uint16
}

// Hellos leaves one record for each connection under a tls or http rule. The record of the SYN only
// guesses the name from the address, so that of a hello or request replaces it. Its zero value is ready.
type Hellos struct {
	held, older map[connection]api.Flow // age moves records from the first to the second
	forgot      bool                    // age has settled a record
	unsure      bool                    // after that, a hello has found no record to replace
}

// Settled returns the records with one for each connection. The result may be flows itself.
func Settled(flows []api.Flow) []api.Flow {
	if !slices.ContainsFunc(flows, func(f api.Flow) bool { return f.TLS || f.HTTP }) {
		return flows
	}
	var h Hellos
	settled := make([]api.Flow, 0, len(flows))
	for i := range flows {
		if f := h.add(&flows[i]); f != nil {
			settled = append(settled, *f)
		}
	}
	return append(settled, h.Rest()...)
}

// add returns the record that f settles, or nil.
func (h *Hellos) add(f *api.Flow) *api.Flow {
	isHello := (f.Protocol == api.FlowTLS || f.Protocol == api.FlowHTTP) && f.Note != api.FlowMidstream
	if !isHello && !f.TLS && !f.HTTP {
		return f
	}
	c := connection{f.Generation, netip.AddrPortFrom(f.Peer, f.Port), f.SourcePort}
	earlier := h.take(c)
	if !isHello {
		if h.held == nil {
			h.held = map[connection]api.Flow{}
		}
		h.held[c] = *f
		return earlier
	}
	h.unsure = h.unsure || (earlier == nil && h.forgot)
	if earlier == nil || f.Name != "" {
		return f
	}
	hello := *f // not TLS, such as SSH on port 443: the guess is all that we have
	hello.Name = earlier.Name
	hello.OtherNames = earlier.OtherNames
	hello.Private = earlier.Private
	hello.HandedOver = earlier.HandedOver
	if hello.Note == api.FlowAudited {
		hello.Protocol = earlier.Protocol
		hello.TLS = false
		hello.HTTP = false
	}
	return &hello
}

// take removes the held record of a connection. It returns nil if there is none.
func (h *Hellos) take(c connection) *api.Flow {
	for _, records := range [...]map[connection]api.Flow{h.held, h.older} {
		if f, ok := records[c]; ok {
			delete(records, c)
			return new(f)
		}
	}
	return nil
}

// age returns the records that were held at its last call, and still are. It no longer waits for their hellos.
func (h *Hellos) age() iter.Seq[api.Flow] {
	settled := h.older
	h.older = h.held
	h.held = nil
	h.forgot = h.forgot || len(settled) > 0
	return maps.Values(settled)
}

// Rest returns the other records, after the last page.
func (h *Hellos) Rest() []api.Flow {
	return slices.AppendSeq(slices.Collect(h.age()), h.age())
}

// IsQUIC is true for UDP to port 443 of a name. mknet cannot check its server name, and programs fall back to TLS.
func IsQUIC(f api.Flow) bool {
	return f.Protocol == policy.UDP.String() && f.Port == 443 && f.Name != "" && f.Direction == policy.Egress.String()
}
