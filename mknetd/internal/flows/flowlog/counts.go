package flowlog

import (
	"strings"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func (l *endpointLog) count(r *flowring.Record) {
	switch {
	case r.Traced:
	case r.Flags&flowring.Denied != 0:
		l.counts.Denied++
		l.noteDenied(r)
	case r.Flags&(flowring.Query|lossFlag) == 0 && r.Hello == 0:
		l.counts.Allowed++
	}
}

func (l *endpointLog) noteDenied(r *flowring.Record) {
	switch name := quote.Domain(string(r.Name)); {
	case r.Flags&(flowring.Midstream|flowring.Ingress) != 0, r.Hello == flowring.HelloUnproven: // the endpoint has not asked for it
	case name == "" && r.Flags&flowring.Query == 0:
		l.counts.LastDenied = r.Peer.String()
	case name != "" && !strings.HasPrefix(name, l.counts.LastDenied+"."): // else it only adds a search domain
		l.counts.LastDenied = name
	}
}

// Counts has an entry for each recorded endpoint.
func (l *Log) Counts() map[endpoint.Generation]*api.FlowCounts {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.history == nil {
		return nil
	}
	_ = l.drainLocked() // Run tries again, and reports an error
	all := map[endpoint.Generation]*api.FlowCounts{}
	for _, log := range l.history.logs {
		if log.legend != 0 {
			all[log.generation] = new(log.counts)
		}
	}
	return all
}
