package config

import (
	"net/url"
	"regexp"
)

// launch is the end of the ID that Nomad gives to one run of a periodic or parameterized job.
var launch = regexp.MustCompile(`/(periodic|dispatch)-.*`)

// nomadName turns the ID of a Nomad job or namespace into a name that policies can select.
// All runs of a job have the job's name. A job's ID may have nearly any character, but a
// pod's name must be printable ASCII, and "*" in a selector does not match a slash.
func nomadName(id string) string {
	name := url.PathEscape(launch.ReplaceAllString(id, ""))
	return name[:min(len(name), maxNameBytes)]
}
