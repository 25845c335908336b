package endpoint

import (
	"fmt"
	"slices"
)

// featureAllowList is in Needs while an annotation of the endpoint's pod limits its egress.
// Only mknetd sets it.
const featureAllowList = "allow-list"

// Features lists the names that this build knows in Endpoint.Needs. Add one for a new
// field if a build that ignores the field would open or damage the endpoint. Each mode is
// a feature too.
func Features() (names []string) {
	for _, m := range Modes() {
		names = append(names, string(m))
	}
	return append(names, featurePolicy, featureIPv6, featureAllowList, featureDenials)
}

// Supported returns an error if only another build of mknetd can look after the endpoint.
func (e Endpoint) Supported() error {
	for _, name := range e.Needs {
		if !slices.Contains(Features(), name) {
			return fmt.Errorf("needs the feature %.64q", name)
		}
	}
	if e.Mode.Validate() != nil {
		return fmt.Errorf("has the unknown mode %.64q", e.Mode)
	}
	if !e.State.Valid() {
		return fmt.Errorf("has the unknown state %.64q", e.State)
	}
	for _, a := range []Access{e.HostAccess, e.PodAccess} {
		if a != "" && a != Allow && a != Deny {
			return fmt.Errorf("has the unknown access %.64q", a)
		}
	}
	return nil
}
