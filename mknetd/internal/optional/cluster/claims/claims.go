// Package claims keeps an address of this node from lending a pod's rights to its next holder.
//
// Other nodes know a pod by the addresses in its status, and the status outlives the sandbox. So a pod
// claims each address that its status shows, or that kubelet may yet report. No other endpoint gets
// such an address until one of these has been true for catchUp:
//
//   - The pod has finished, or is deleted.
//   - Its status shows only addresses that it holds.
//   - Its Node lists the address as lost, so that all nodes ignore it in that status.
//
// Each change of a Node goes to all nodes. So the last way is only for an address that another endpoint needs.
package claims

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/optional/cluster/compiler"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	// catchUp is how much later than this node the others may see a change. SECURITY.md states it.
	catchUp = 3 * time.Second
	// addWait covers catchUp and reconcileEvery, and leaves an ADD 3 s of its budget.
	addWait   = 5 * time.Second
	pollEvery = 50 * time.Millisecond
)

// Ledger has the claims of this node's pods. You may use it concurrently.
type Ledger struct {
	endpoints func() []endpoint.Endpoint
	opened    time.Time
	listed    chan struct{} // closed when all pods are known
	changed   wakeup.Signal // wakes Run

	mu        sync.Mutex
	pods      map[types.UID]*claimant
	annotated compiler.Losses // as the Node lists them
}

// New returns an empty ledger. Give it the node and its pods, and then call Run.
func New(endpoints func() []endpoint.Endpoint) *Ledger {
	return &Ledger{
		endpoints: endpoints,
		opened:    time.Now(),
		listed:    make(chan struct{}),
		changed:   wakeup.NewSignal(),
		pods:      map[types.UID]*claimant{},
	}
}

// SetPod adds or updates a pod of this node.
func (l *Ledger) SetPod(pod *corev1.Pod) {
	if !compiler.HasNetwork(pod) {
		l.RemovePod(pod.UID)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.pods[pod.UID]
	if p == nil {
		p = &claimant{}
		l.pods[pod.UID] = p
	}
	p.Pod = endpoint.Pod{Namespace: pod.Namespace, Name: pod.Name, UID: string(pod.UID)}
	if static := pod.Annotations[corev1.MirrorPodAnnotationKey]; static != "" {
		p.UID = static
		p.static = true
	}
	reported := compiler.PodAddresses(pod)
	if p.ended || !slices.Equal(reported, p.reported) {
		p.ended = false
		p.reported = reported
		p.renew(reported)
	}
}

// RemovePod ends the claims of a pod, if it has any.
func (l *Ledger) RemovePod(uid types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.pods[uid]; p != nil && !p.ended {
		p.ended = true
		p.settled = time.Now()
	}
}

// Release leaves the addresses of a deleted endpoint to its pod, because kubelet's report may be on its way.
func (l *Ledger) Release(ep endpoint.Endpoint) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.pods {
		if p.is(ep.Pod) && !p.ended {
			p.renew(ep.Addresses())
		}
	}
}

// Preference returns the addresses that a pod should get back, and those for which it would have to wait.
func (l *Ledger) Preference(ctx context.Context, pod endpoint.Pod) (ipam.Preference, error) {
	if err := l.awaitList(ctx, pod); err != nil {
		return ipam.Preference{}, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	prefer := ipam.Preference{Last: map[netip.Addr]bool{}}
	for _, p := range l.pods {
		own := p.is(pod)
		for _, c := range slices.Backward(p.claims) {
			if own && !c.lost {
				prefer.First = append(prefer.First, c.address)
			} else if own || !p.lapsed(c) {
				prefer.Last[c.address] = true
			}
		}
	}
	return prefer, nil
}

// awaitList waits until all claims are known. Endpoints that are no pods must start without the API server too.
func (l *Ledger) awaitList(ctx context.Context, pod endpoint.Pod) error {
	var giveUp <-chan time.Time
	if pod.UID == "" {
		giveUp = time.After(addWait - time.Since(l.opened))
	}
	select {
	case <-l.listed:
	case <-giveUp:
	case <-ctx.Done():
		return api.Retryablef(api.Unavailable,
			"the API server has not listed this node's pods yet, so their addresses are not known")
	}
	return nil
}

// Acquire waits until no other pod claims an address of the new endpoint.
func (l *Ledger) Acquire(ctx context.Context, ep endpoint.Endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, addWait)
	defer cancel()
	for {
		waits := l.contest(ep)
		if !waits {
			return nil
		}
		if !wakeup.Sleep(ctx, pollEvery) { // a tenant reads this, so it does not name the other pod
			return api.Retryablef(api.Unavailable,
				"address %s: other nodes may still take it for an earlier pod "+
					"(try again; if this lasts, check that mknetd reaches the API server)",
				ep.Address)
		}
	}
}

// contest asks Run to make the endpoint the only owner of its addresses. It returns true until that is done.
func (l *Ledger) contest(ep endpoint.Endpoint) (waits bool) {
	wanted := occupied(ep)
	l.mu.Lock()
	defer l.mu.Unlock()
	for loss, c := range l.claimsLocked {
		if !slices.Contains(wanted, c.address) {
			continue
		}
		p := l.pods[loss.Pod]
		lost := !p.is(ep.Pod)
		if !p.ended && c.lost != lost {
			c.setLost(lost)
			l.changed.Send()
		}
		if lost {
			waits = waits || !p.lapsed(c)
		} else { // the pod must not run while other nodes ignore its address, because a Deny would miss it
			waits = waits || l.annotated[loss]
		}
	}
	return waits
}

// occupied returns the addresses that the node routes to an endpoint.
func occupied(ep endpoint.Endpoint) []netip.Addr {
	if !ep.Mode.IsChild() {
		return ep.Addresses()
	}
	slot := endpoint.SlotAddresses(ep.Address)
	return append(ep.Addresses(), slot[:]...)
}
