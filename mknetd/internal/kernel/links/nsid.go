package links

import "sync"

// highestNamespaceID leaves the lower half to the IDs that the kernel picks, which begin at 0.
const highestNamespaceID = 1 << 30

// namespaceIDs counts the IDs of namespaces (ip netns list-id) downwards. For each report and each
// request about a veth, the kernel searches them from the lowest (net/core/net_namespace.c,
// __peernet2id). So it finds the namespace of an ADD first.
type namespaceIDs struct {
	mu    sync.Mutex
	given int
}

func (n *namespaceIDs) next() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.given = (n.given + 1) % (highestNamespaceID / 2)
	return highestNamespaceID - n.given
}

// note makes next go on below an ID that an earlier mknetd has given.
func (n *namespaceIDs) note(id int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if id > highestNamespaceID/2 {
		n.given = max(n.given, highestNamespaceID-id)
	}
}
