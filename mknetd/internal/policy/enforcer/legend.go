package enforcer

import "mknet/spec/policy"

// Recorder returns the legend for an endpoint's point: a number by which flow records name
// these rules. With 0 the programs do not record the endpoint. If ok is false, the enforcer
// asks again later. A Recorder must not call the enforcer.
type Recorder func(ep Endpoint, rules []policy.Rules) (legend uint32, ok bool)

// Record sets the Recorder. Call it before Apply.
func (e *Enforcer) Record(r Recorder) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.recorder = r
}

// legend is the Recorder's answer. Only the rules of its pod change during the life of an
// endpoint struct.
type legend struct {
	number uint32
	pod    *layers
}

func (e *Enforcer) legendLocked(ep *endpoint) uint32 {
	if ep == nil || e.recorder == nil {
		return 0
	}
	if ep.legend.pod != ep.pod {
		var ok bool
		if ep.legend.number, ok = e.recorder(ep.Endpoint, ep.rules()); ok {
			ep.legend.pod = ep.pod
		}
	}
	return ep.legend.number
}
