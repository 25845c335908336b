package endpoint

import "maps"

// Status is the state, followed by ",degraded" and ",leaving" if they apply.
func (e Endpoint) Status() string {
	s := string(e.State)
	if len(e.Degraded) > 0 {
		s += ",degraded"
	}
	if e.DeleteRequested != nil {
		s += ",leaving"
	}
	return s
}

// SetFaults replaces Degraded and DegradedCauses. Without faults, the endpoint is healthy.
func (e *Endpoint) SetFaults(faults ...Fault) {
	e.Degraded = nil
	e.DegradedCauses = nil
	for _, f := range faults {
		args := Args{"kind": f.Kind, "object": f.Object, "where": f.Where}
		maps.Copy(args, f.Args)
		e.Degraded = append(e.Degraded, f.String())
		e.DegradedCauses = append(e.DegradedCauses, Cause{f.Reason, args})
	}
}

// SetOutage marks the endpoint as degraded because its probe fails in this step.
func (e *Endpoint) SetOutage(step, why string) {
	e.Degraded = []string{"probe " + step + ": " + why}
	e.DegradedCauses = []Cause{{ProbeFailed, Args{"step": step}}}
}

// OutageStep returns the step in which the endpoint's probe fails, or an empty text.
func (e Endpoint) OutageStep() string {
	if len(e.DegradedCauses) == 0 || e.DegradedCauses[0].Reason != ProbeFailed {
		return ""
	}
	return e.DegradedCauses[0].Args["step"]
}

// Faults returns the texts in Degraded that concern the endpoint's own objects. An outage is none of them.
func (e Endpoint) Faults() []string {
	if e.OutageStep() != "" {
		return nil
	}
	return e.Degraded
}
