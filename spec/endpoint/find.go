package endpoint

import (
	"cmp"
	"net/netip"
	"regexp"
	"strings"
	"sync"
)

// shortestBeginning is the shortest beginning of a generation or container ID that is a
// name.
const shortestBeginning = 4

// randomID matches the container IDs that runtimes draw: 128, 160 or 256 bits in hexadecimal,
// or a UUID. People choose all others, and job-1 must not mean job-10, nor db01 mean db010.
// It is compiled late, because each start of mk-cni would pay for it.
var randomID = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^([[:xdigit:]]{32}|[[:xdigit:]]{40}|[[:xdigit:]]{64}|[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12})$`)
})

// Find returns the endpoints that an operator means by a name: an address, a pod ("web" or
// "shop/web"), a container ID, network/container/interface, or the beginning of a
// generation or of a hexadecimal container ID.
func Find(all []Endpoint, name string) (found []Endpoint) {
	best := 1
	for _, ep := range all {
		fit := ep.fits(name)
		if fit > best {
			found, best = nil, fit
		}
		if fit == best {
			found = append(found, ep)
		}
	}
	return found
}

// fits returns how well a name fits; 0: not at all. A complete name is better than a
// beginning. READY is better than other states, because a new pod may have the name of one
// that is being deleted.
func (e Endpoint) fits(name string) (fit int) {
	switch {
	case e.HasName(name):
		fit = 4
	case len(name) < shortestBeginning:
		return 0
	case strings.HasPrefix(e.Generation.String(), name), strings.HasPrefix(e.ContainerID, name) && randomID().MatchString(e.ContainerID):
		fit = 2
	default:
		return 0
	}
	if e.State == Ready {
		fit++
	}
	return fit
}

// HasName reports whether name is one of the endpoint's whole names, see Find.
func (e Endpoint) HasName(name string) bool {
	addr, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(name, "["), "]")) // as in a URL
	if prefix, bad := netip.ParsePrefix(name); bad == nil {                              // as in a CNI result
		addr, err = prefix.Addr(), nil
	}
	if err == nil && (addr == e.Address || addr == e.IPv6.Address) {
		return true
	}
	switch name {
	case e.ContainerID, e.Attachment.String(), e.PodName(), e.Pod.Namespace + "/" + e.PodName():
		return strings.Trim(name, "/") != "" // a damaged record has empty fields
	}
	// Docker and podman show 12 digits. Pod.UID has the ID if dockerd has told it after the ADD.
	engine, _, _ := strings.Cut(e.Network, "-")
	id := cmp.Or(e.Pod.UID, e.ContainerID)
	return (engine == "docker" || engine == "podman") && len(id) == 64 && (name == id || name == id[:12])
}

// PodName is the name of the endpoint's pod or, without one, its container ID.
func (e Endpoint) PodName() string {
	if e.Pod.Name != "" {
		return e.Pod.Name
	}
	return e.ContainerID
}
