package walk

import (
	"encoding/json"
	"fmt"
	"slices"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

// checkEndpoints compares `mknetd endpoints` with the model and with the engine's addresses.
func (p *player) checkEndpoints(s scene) (faults []Fault) {
	out, err := netlab.Try("mknetd", "endpoints", "-o", "json")
	if err != nil {
		return []Fault{p.fault(Failure, "mknetd endpoints", err)}
	}
	var list api.EndpointList
	netlab.Must(p.t, json.Unmarshal([]byte(out), &list))

	var got []string
	for _, ep := range list.Endpoints {
		for _, address := range ep.Addresses() {
			got = append(got, fmt.Sprintf("%s is %s at %s", ep.Pod.Name, ep.Status(), address))
		}
		for _, port := range ep.Ports {
			got = append(got, ep.Pod.Name+" publishes "+port)
		}
		got = append(got, ep.Degraded...)
	}
	want := p.trueEndpoints(s)
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		faults = append(faults, p.fault(Untrue, fmt.Sprintf("got %q, want %q", got, want), nil))
	}
	for _, difference := range p.host.Differences(p.t) {
		faults = append(faults, p.fault(Untrue, "the kernel differs: "+difference, nil))
	}
	return faults
}

func (m *model) trueEndpoints(s scene) (facts []string) {
	for _, c := range m.running() {
		for _, n := range c.networks {
			for _, f := range m.families() {
				facts = append(facts, c.name+" is READY at "+s.of(c, onMknet).address(n, onMknet, f))
			}
		}
		if !c.hasWayOut() {
			continue
		}
		for _, mapping := range c.published.mappings(onMknet.hostPort(c)) {
			facts = append(facts, c.name+" publishes "+mapping)
		}
	}
	return facts
}
