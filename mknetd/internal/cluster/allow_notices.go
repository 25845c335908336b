package cluster

import (
	"context"
	"maps"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// notice says that an allow list opens sites which it does not name. Many good lists do, so a notice is
// no fault: all pods of a namespace share one Event, and mknetd does not renew it.
type notice struct{ namespace, message string }

// notices returns one pod for each notice.
func (p *Policies) notices() map[notice]corev1.ObjectReference {
	all := map[notice]corev1.ObjectReference{}
	for m := range p.local {
		if m.allow != nil && m.allow.otherSites != "" {
			all[notice{m.object.Namespace, m.allow.otherSites}] = *m.object
		}
	}
	return all
}

// sendNotice sends at most one of those that are not in told, and brings told up to date.
func (n *Node) sendNotice(ctx context.Context, notices map[notice]corev1.ObjectReference, told map[notice]bool) {
	maps.DeleteFunc(told, func(old notice, _ bool) bool {
		_, present := notices[old]
		return !present
	})
	for next, pod := range notices {
		if told[next] {
			continue
		}
		told[next] = true
		event := n.newEvent(pod, "OpensOtherSites", next.message, next)
		event.Type = corev1.EventTypeNormal
		err := n.createEvent(ctx, event)
		if err != nil && !apierrors.IsAlreadyExists(err) && ctx.Err() == nil {
			n.log.Warn("cannot create the Event of an allow list",
				"namespace", pod.Namespace, "pod", pod.Name, "notice", next.message, "err", err)
		}
		return
	}
}
