package records

import "mknet/spec/endpoint"

// Name returns the name under which operators see an endpoint: its pod or, without one, its shortened container ID.
// Each log line about an endpoint ends with it, under the key "name".
func Name(ep endpoint.Endpoint) string {
	name := ep.ContainerID
	if len(name) > 20 {
		name = name[:12]
	}
	if ep.Pod.Name != "" {
		name = ep.Pod.Name
	}
	if ep.Pod.Namespace != "" {
		name = ep.Pod.Namespace + "/" + name
	}
	return name
}
