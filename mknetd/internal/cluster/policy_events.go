package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/spec/policy"
)

const (
	eventsEvery = 2 * time.Second
	// eventRenewal is half of the API server's default --event-ttl.
	eventRenewal = 30 * time.Minute
	// eventsAtOnce keeps the calls below the client's rate limit, which the watches share.
	eventsAtOnce = 4
)

// fault says why an object is not enforced as it is written.
type fault struct {
	object  corev1.ObjectReference
	message string
}

func reference(apiVersion, kind string, o metav1.Object) corev1.ObjectReference {
	return corev1.ObjectReference{APIVersion: apiVersion, Kind: kind, Namespace: o.GetNamespace(), Name: o.GetName(), UID: o.GetUID()}
}

// faults returns the present faults. Their messages name neither node nor pod, so that all
// nodes together make one Event.
func (p *Policies) faults() map[fault]bool {
	all := map[fault]bool{}
	for _, s := range p.sources {
		if len(s.errs) > 0 {
			all[fault{s.object, s.errs[0].Error()}] = true
		}
	}
	for _, d := range p.documents {
		if text := cmp.Or(d.fault, p.misfits[policy.Key{Kind: policy.Kind(d.object.Kind), Name: d.object.Name}.String()]); text != "" {
			all[fault{d.object, text}] = true
		}
	}
	found := append(p.crowdedFaults(), p.allowFaults()...)
	seen := map[*policy.Rule]bool{} // pods share their lists
	for m := range p.local {
		found = append(append(found, m.faults...), m.tenant.faults...)
		for _, rules := range m.rules {
			if over := p.to.Over(m.local, rules.Direction, rules.Tier); len(over) > 0 && len(rules.List) > 0 && !seen[&rules.List[0]] {
				seen[&rules.List[0]] = true
				found = append(found, closedFaults(inTier(p.selecting(m, rules.Tier), rules.Direction, rules.Tier), rules.Direction, over)...)
			}
		}
	}
	for _, f := range found {
		all[f] = true
	}
	return all
}

// closedFaults tells the policies of a pod that they exceed limits together.
func closedFaults(sources []*source, d policy.Direction, over []string) (faults []fault) {
	for _, limit := range over {
		message := fmt.Sprintf("%s of a selected pod is closed: with all its policies together it %s", d, limit)
		for _, s := range sources[:min(len(sources), eventsOfList)] {
			faults = append(faults, fault{s.object, message})
		}
	}
	return faults
}

// sendEvents gives each fault an Event until ctx ends. Tenants can read neither mknetd's
// log nor doctor's findings.
func (n *Node) sendEvents(ctx context.Context) {
	due := map[fault]time.Time{}
	told := map[notice]bool{}
	for tick := time.Tick(eventsEvery); ; {
		n.policyMu.Lock()
		faults := n.policies.faults()
		notices := n.policies.notices()
		n.policyMu.Unlock()
		for f := range due {
			if !faults[f] {
				delete(due, f)
			}
		}
		served := map[string]bool{} // one for each namespace, so that none can delay the others
		for f := range faults {
			if len(served) == eventsAtOnce || served[f.object.Namespace] || time.Now().Before(due[f]) {
				continue
			}
			served[f.object.Namespace], due[f] = true, time.Now().Add(eventRenewal)
			if err := n.sendEvent(ctx, f); err != nil && ctx.Err() == nil {
				n.log.Warn("cannot create the Event of a policy", "namespace", f.object.Namespace, "name", f.object.Name, "fault", f.message, "err", err)
				due[f] = time.Now().Add(time.Minute)
			}
		}
		if len(served) < eventsAtOnce {
			n.sendNotice(ctx, notices, told)
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) sendEvent(ctx context.Context, f fault) error {
	err := n.createEvent(ctx, n.newEvent(f.object, "NotEnforced", f.message, f.object.UID, f.message, time.Now().Truncate(eventRenewal).Unix()))
	if apierrors.IsAlreadyExists(err) { // another node was first
		return nil
	}
	return err
}

// newEvent returns a warning. Events with the same identity have the same name.
func (n *Node) newEvent(object corev1.ObjectReference, reason, message string, identity ...any) *corev1.Event {
	now, name := metav1.Now(), sha256.Sum256(fmt.Append(nil, identity...))
	return &corev1.Event{
		ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprintf("mknet.%x", name[:12]), Namespace: cmp.Or(object.Namespace, metav1.NamespaceDefault)},
		InvolvedObject: object, Type: corev1.EventTypeWarning, Reason: reason, Message: fmt.Sprintf("%.1000s", message),
		Source: corev1.EventSource{Component: "mknetd", Host: n.cfg.Node}, FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}
}

func (n *Node) createEvent(ctx context.Context, event *corev1.Event) error {
	return n.clients.core.Post().Namespace(event.Namespace).Resource("events").Body(event).Timeout(time.Minute).Do(ctx).Error()
}
