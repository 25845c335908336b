package cniconfig

import (
	"net/url"
	"strings"
)

// nomadName turns the ID of a Nomad job or namespace into a name that policies can select.
// All runs of a job have the job's name. A job's ID may have nearly any character, but a
// pod's name must be printable ASCII, and "*" in a selector does not match a slash.
func nomadName(id string) string {
	for _, run := range []string{"/periodic-", "/dispatch-"} { // Nomad appends it to the job's ID
		id, _, _ = strings.Cut(id, run)
	}
	name := url.PathEscape(id)
	return name[:min(len(name), maxNameBytes)]
}
