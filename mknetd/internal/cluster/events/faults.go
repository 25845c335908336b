package events

import (
	"context"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"mknet/mknetd/internal/cluster/compiler"
)

const (
	eventsEvery = 2 * time.Second
	// eventRenewal is half of the API server's default --event-ttl.
	eventRenewal = 30 * time.Minute
	// eventsAtOnce keeps the calls below the client's rate limit, which the watches share.
	eventsAtOnce = 4
)

// ReportFaults gives each fault an Event until ctx ends.
func (w *Writer) ReportFaults(ctx context.Context, present func() (map[compiler.Fault]bool, map[compiler.Notice]corev1.ObjectReference)) {
	due := map[compiler.Fault]time.Time{}
	told := map[compiler.Notice]bool{}
	for tick := time.Tick(eventsEvery); ; {
		faults, notices := present()
		for f := range due {
			if !faults[f] {
				delete(due, f)
			}
		}
		served := map[string]bool{} // one for each namespace, so that none can delay the others
		for f := range faults {
			if len(served) == eventsAtOnce || served[f.Object.Namespace] || time.Now().Before(due[f]) {
				continue
			}
			served[f.Object.Namespace], due[f] = true, time.Now().Add(eventRenewal)
			if err := w.sendEvent(ctx, f); err != nil && ctx.Err() == nil {
				w.log.Warn("cannot create the Event of a policy", "namespace", f.Object.Namespace, "name", f.Object.Name, "fault", f.Message, "err", err)
				due[f] = time.Now().Add(time.Minute)
			}
		}
		if len(served) < eventsAtOnce {
			w.sendNotice(ctx, notices, told)
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

func (w *Writer) sendEvent(ctx context.Context, f compiler.Fault) error {
	err := w.createEvent(ctx, w.newEvent(f.Object, "NotEnforced", f.Message, f.Object.UID, f.Message, time.Now().Truncate(eventRenewal).Unix()))
	if apierrors.IsAlreadyExists(err) { // another node was first
		return nil
	}
	return err
}

// sendNotice sends at most one of those that are not in told, and brings told up to date.
func (w *Writer) sendNotice(ctx context.Context, notices map[compiler.Notice]corev1.ObjectReference, told map[compiler.Notice]bool) {
	maps.DeleteFunc(told, func(old compiler.Notice, _ bool) bool {
		_, present := notices[old]
		return !present
	})
	for next, pod := range notices {
		if told[next] {
			continue
		}
		told[next] = true
		event := w.newEvent(pod, "OpensOtherSites", next.Message, next)
		event.Type = corev1.EventTypeNormal
		err := w.createEvent(ctx, event)
		if err != nil && !apierrors.IsAlreadyExists(err) && ctx.Err() == nil {
			w.log.Warn("cannot create the Event of an allow list",
				"namespace", pod.Namespace, "pod", pod.Name, "notice", next.Message, "err", err)
		}
		return
	}
}
