package records

import (
	"os"
	"slices"
	"sync"

	"mknet/spec/endpoint"
)

// fencePath is a directory that exists while release 0.2 must not start, see harmed. That
// release exits before it changes the kernel if it cannot unlink an entry of "addresses", and
// its error shows the name. Package ipam skips it.
const fencePath = "/addresses/this-release-would-harm-endpoints-of-mode-tap-or-netdev-or-with-their-own-policy"

// wildcardFence stops release 0.3 as well, which skips a directory there, but not a name of
// more than 128 bytes.
const wildcardFence = "/addresses/this-release-would-open-endpoints-that-an-attachment-selects-by-a-wildcard-in-namespace-or-network--write-these-selectors-out-with-the-newer-mknetd"

// FenceWildcards says whether a selector has a wildcard that the releases read as plain text.
// Call it before such a selector protects an endpoint.
func (s *Store) FenceWildcards(used bool) error {
	path := s.root.Path() + wildcardFence
	if used {
		return os.MkdirAll(path, 0o700)
	}
	return os.RemoveAll(path)
}

// FeatureAllowList is the one of endpoint.Features that a pod with an allow list needs.
const FeatureAllowList = "allow-list"

// harmed reports whether release 0.2 would open the endpoint, because it ignores Needs, or
// would take a guest for a child with a shim and drop its devices from the record.
func harmed(ep *endpoint.Endpoint) bool {
	return ep.Policy != "" || ep.Mode.HasNIC() || ep.DualStack() || slices.Contains(ep.Needs, FeatureAllowList)
}

// fence keeps fencePath. It needs no sync, because a reboot ends all endpoints.
type fence struct {
	path string

	mu       sync.Mutex
	confined map[endpoint.Generation]bool
}

func (f *fence) open(stateDir string, records map[endpoint.Generation]*record, damaged map[endpoint.Generation]error) {
	f.path, f.confined = stateDir+fencePath, map[endpoint.Generation]bool{}
	for gen, r := range records {
		if harmed(r.ep) {
			_ = f.raise(gen) // mknetd must start on a full disk too
		}
	}
	for gen := range damaged { // that release would not keep them closed
		_ = f.raise(gen)
	}
	if len(f.confined) == 0 {
		_ = os.Remove(f.path) // of an earlier boot, if it exists
	}
}

// raise comes before the write of a record.
func (f *fence) raise(gen endpoint.Generation) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.confined) == 0 {
		if err := os.MkdirAll(f.path, 0o700); err != nil {
			return err
		}
	}
	f.confined[gen] = true
	return nil
}

// lower comes after the reason for raise has left the disk.
func (f *fence) lower(gen endpoint.Generation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.confined[gen] && len(f.confined) == 1 {
		_ = os.Remove(f.path) // else the next Open does
	}
	delete(f.confined, gen)
}
