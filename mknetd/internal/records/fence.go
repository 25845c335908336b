package records

import (
	"os"
	"sync"

	"mknet/spec/endpoint"
)

// fencePath is a directory that exists while an endpoint has its own policy. Release 7b88051
// ignores Needs and would open that endpoint. But it exits before it changes the kernel if it
// cannot unlink an entry of "addresses", and its error shows the name. Package ipam skips it.
const fencePath = "/addresses/this-release-would-open-endpoints-that-have-their-own-policy"

// fence keeps fencePath. It needs no sync, because a reboot ends all endpoints.
type fence struct {
	path string

	mu       sync.Mutex
	confined map[endpoint.Generation]bool
}

func (f *fence) open(stateDir string, records map[endpoint.Generation]*record) {
	f.path, f.confined = stateDir+fencePath, map[endpoint.Generation]bool{}
	for _, r := range records {
		_ = f.raise(r.ep) // mknetd must start on a full disk too
	}
	if len(f.confined) == 0 {
		_ = os.Remove(f.path) // of an earlier boot, if it exists
	}
}

// raise comes before the write of a record.
func (f *fence) raise(ep *endpoint.Endpoint) error {
	if ep.Policy == "" {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.confined) == 0 {
		if err := os.MkdirAll(f.path, 0o700); err != nil {
			return err
		}
	}
	f.confined[ep.Generation] = true
	return nil
}

// lower comes after the endpoint's policy has left the disk.
func (f *fence) lower(gen endpoint.Generation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.confined[gen] && len(f.confined) == 1 {
		_ = os.Remove(f.path) // else the next Open does
	}
	delete(f.confined, gen)
}
