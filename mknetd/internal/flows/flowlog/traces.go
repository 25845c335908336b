package flowlog

import (
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/datapath/flowring"
)

// Trace describes a packet that `mknetd trace` sends. The packet itself has no mark, because the rules must treat it
// as any other, and a workload could copy a mark.
type Trace struct {
	Sender     uint64 // the endpoint's ID; 0: the host
	From       netip.Addr
	To         netip.AddrPort
	Protocol   uint16
	SourcePort uint16 // of ICMP: the identifier

	// Only for a DNS query:
	Name      string
	QueryType uint16
	IsNewName bool // the sender has no address for it yet
}

// expected is a running Trace.
type expected struct {
	Trace
	seen []flowring.Note // of its query's records
}

// Expect marks the records of a packet until you call end. Call it before you send the packet.
func (l *Log) Expect(t Trace) (end func()) {
	e := &expected{Trace: t}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drainIfOpenLocked()
	l.traces = append(l.traces, e)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.drainIfOpenLocked()
		l.traces = slices.DeleteFunc(l.traces, func(other *expected) bool { return other == e })
	}
}

func (l *Log) drainIfOpenLocked() {
	if l.history != nil {
		_ = l.drainLocked() // Run tries again, and reports an error
	}
}

// markTraceLocked marks the record of a trace, and notes the names that only traces have looked up.
func (l *Log) markTraceLocked(log *endpointLog, r *flowring.Record) {
	at := slices.IndexFunc(l.traces, func(e *expected) bool { return e.hasFlow(r) || e.hasQuery(r) })
	r.Traced = at >= 0
	if r.Flags&flowring.Query == 0 {
		return
	}
	log.tracedNames = slices.DeleteFunc(log.tracedNames, func(name string) bool {
		return name == string(r.Name) && (!r.Traced || l.traces[at].IsNewName)
	})
	if !r.Traced {
		return
	}
	e := l.traces[at]
	e.seen = append(e.seen, r.Note)
	if e.IsNewName && e.Name == string(r.Name) {
		log.tracedNames = append(log.tracedNames, e.Name)
	}
}

// hasFlow needs only the address or the port of the other end, because NAT may have changed one of them.
func (e *expected) hasFlow(r *flowring.Record) bool {
	const others = flowring.Query | flowring.Revoked
	switch {
	case r.Flags&others != 0, r.Hello != 0, r.Protocol != e.Protocol:
		return false
	case r.Flags&flowring.Ingress != 0:
		return r.PeerPort == e.SourcePort && (r.Peer == e.From || r.OwnPort == e.To.Port())
	}
	return r.Endpoint == e.Sender && r.OwnPort == e.SourcePort && (r.Peer == e.To.Addr() || r.PeerPort == e.To.Port())
}

// hasQuery takes only one record with each note, so that the workload's own query for the name keeps its record.
func (e *expected) hasQuery(r *flowring.Record) bool {
	if r.Flags&flowring.Query == 0 || e.Name == "" || r.Endpoint != e.Sender || r.Protocol != e.QueryType {
		return false
	}
	isDeniedCNAME := r.Note == flowring.Alias && r.Flags&flowring.Denied != 0 && len(e.seen) > 0
	return (e.Name == string(r.Name) || isDeniedCNAME) && !slices.Contains(e.seen, r.Note)
}

// withoutTracedNames returns the other names of a workload's flow. If a trace has given the address its newest name,
// the record gets the name that the workload has looked up, or none.
func (l *endpointLog) withoutTracedNames(r *flowring.Record, others []string) []string {
	if r.Traced {
		return others
	}
	others = slices.DeleteFunc(others, func(name string) bool { return slices.Contains(l.tracedNames, name) })
	isWorkloadsName := r.Hello != 0 || r.Proxied // it is from a ClientHello or a request
	if isWorkloadsName || !slices.Contains(l.tracedNames, string(r.Name)) {
		return others
	}
	if len(others) == 0 { // the workload has connected by the address
		r.Name = nil
		return nil
	}
	r.Name = []byte(others[0])
	return others[1:]
}
