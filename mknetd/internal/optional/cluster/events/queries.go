package events

import (
	"context"
	"fmt"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/internal/wakeup"
	"mknet/spec/endpoint"
)

const (
	queriesEvery      = time.Second
	queriesOfPodEvery = time.Minute

	queriesMessage = "DNS queries beyond %d a second were dropped (the node's limit names.rate). " +
		"Each search domain adds queries to a lookup: cache answers, lower ndots, or end names with a dot"
)

// QueryLimit is the part of the daemon that knows which endpoints lose DNS queries.
type QueryLimit interface {
	BeyondQueryRate(within time.Duration) (limited []endpoint.Endpoint, perSecond int)
}

type limitedPod struct {
	pod                  corev1.ObjectReference
	droppedAt, writtenAt time.Time
	writes               int32
}

type limitedPods map[endpoint.Generation]*limitedPod

// ReportQueryLimit gives an Event to each pod that exceeds names.rate, until ctx ends. It reads no
// flow records, because a pod needs neither a list nor records to meet that limit.
func (w *Writer) ReportQueryLimit(
	ctx context.Context, from QueryLimit, object func(endpoint.Pod) corev1.ObjectReference,
) {
	pods := limitedPods{}
	readAt := time.Now()
	for ctx.Err() == nil {
		now := time.Now()
		limited, perSecond := from.BeyondQueryRate(now.Sub(readAt) + queriesEvery/10) // the kernel's clock is coarse
		readAt = now
		for _, ep := range limited {
			if ep.Pod.UID == "" { // it is not from Kubernetes
				continue
			}
			if pods[ep.Generation] == nil {
				pods[ep.Generation] = &limitedPod{pod: object(ep.Pod)}
			}
			pods[ep.Generation].droppedAt = now
		}
		maps.DeleteFunc(pods, func(_ endpoint.Generation, p *limitedPod) bool {
			return now.Sub(p.droppedAt) > faultRenewal
		})
		if next := w.nextLimited(pods); next != nil {
			w.writeLimited(ctx, next, perSecond)
		}
		wakeup.Sleep(ctx, queriesEvery)
	}
}

// nextLimited returns the pod with new drops and the oldest Event, or nil.
func (w *Writer) nextLimited(pods limitedPods) (next *limitedPod) {
	for _, p := range pods {
		leave := repetition
		if p.writes == 0 {
			leave = urgent
		}
		due := p.droppedAt.After(p.writtenAt) && time.Since(p.writtenAt) >= queriesOfPodEvery
		if due && w.backoff.allows(p.pod, leave) && (next == nil || p.writtenAt.Before(next.writtenAt)) {
			next = p
		}
	}
	return next
}

func (w *Writer) writeLimited(ctx context.Context, p *limitedPod, perSecond int) {
	const reason = "DNSRateLimited"
	event := w.newEvent(p.pod, reason, fmt.Sprintf(queriesMessage, perSecond), p.pod.UID, reason)
	event.Count = p.writes + 1
	event.FirstTimestamp = metav1.NewTime(p.droppedAt)
	event.LastTimestamp = event.FirstTimestamp
	result := w.write(ctx, event, p.writes > 0)
	if result != unanswered {
		p.writes++
		p.writtenAt = time.Now()
	}
}
