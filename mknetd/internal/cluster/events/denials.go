package events

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"net"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const (
	// A node sends one Event in this time. With ReportFaults, that stays below the client's rate limit.
	denialsEvery      = 500 * time.Millisecond
	denialsOfPodEvery = 10 * time.Second
	// denialsKept is how long the denials of a deleted endpoint wait for their turn.
	denialsKept = 5 * time.Minute
	// lookupTime is how long a program may take to try the next search domain.
	lookupTime = 250 * time.Millisecond

	// These keep a message near the 1 kB that the API events.k8s.io allows.
	shownTargets, shownNameBytes = 10, 64
)

// otherPolicy matches the rules of flow records that no allow list can overrule.
var otherPolicy = regexp.MustCompile(`^(NetworkACL|(Cluster)?NetworkPolicy|firewall)`)

// Endpoints is the part of the daemon that knows the denials.
type Endpoints interface {
	Listed() []endpoint.Endpoint
	Flows(context.Context, api.FlowRequest) (api.FlowPage, error)
}

// denials sums up the flow records of one pod.
type denials struct {
	pod         corev1.ObjectReference
	after       string   // position in the records
	targets     []string // the first and the latest ones
	count, sent int32
	first, last time.Time
	seen, tried time.Time // its endpoint; a call
}

// denialReporter keeps one Event for each pod with an allow list that was refused something.
type denialReporter struct {
	from   Endpoints
	object func(endpoint.Pod) corev1.ObjectReference
	send   func(context.Context, *denials) error

	pods   map[endpoint.Generation]*denials
	served map[string]time.Time // by namespace
}

// ReportDenials runs until ctx ends. While no pod has a list, it only waits for used.
func (w *Writer) ReportDenials(ctx context.Context, from Endpoints, object func(endpoint.Pod) corev1.ObjectReference, hasLists func() bool, used <-chan struct{}) {
	r := denialReporter{from, object, w.sendDenials, map[endpoint.Generation]*denials{}, map[string]time.Time{}}
	for len(r.pods) > 0 || hasLists() || wakeup.Wait(ctx, used) {
		if err := r.turn(ctx); err != nil && ctx.Err() == nil {
			w.log.Warn("cannot write the Event with a pod's denials", "err", err)
		}
		select {
		case <-time.After(denialsEvery):
		case <-ctx.Done():
			return
		}
	}
}

// turn reads new records, and sends one Event for the namespace that has waited longest.
func (r *denialReporter) turn(ctx context.Context) error {
	now := time.Now()
	for _, ep := range r.from.Listed() {
		if r.pods[ep.Generation] == nil {
			r.pods[ep.Generation] = &denials{pod: r.object(ep.Pod)}
		}
		r.pods[ep.Generation].seen = now
	}
	var due []*denials
	for generation, d := range r.pods {
		// After an error the page is empty. Health reports trouble with records.
		page, _ := r.from.Flows(ctx, api.FlowRequest{Endpoint: generation.String(), After: d.after, Direction: policy.Egress.String()})
		d.add(page)
		if gone := now.Sub(d.seen); gone > denialsKept || gone > 0 && len(page.Flows) == 0 && d.count == d.sent {
			delete(r.pods, generation)
		} else if d.count != d.sent && now.Sub(d.tried) >= denialsOfPodEvery {
			due = append(due, d)
		}
	}
	maps.DeleteFunc(r.served, func(_ string, at time.Time) bool { return now.Sub(at) > denialsKept })
	if len(due) == 0 {
		return nil
	}
	d := slices.MinFunc(due, func(a, b *denials) int {
		return cmp.Or(r.served[a.pod.Namespace].Compare(r.served[b.pod.Namespace]), cmp.Or(a.tried, a.first).Compare(cmp.Or(b.tried, b.first)))
	})
	r.served[d.pod.Namespace], d.tried = now, now
	if err := r.send(ctx, d); err != nil {
		return fmt.Errorf("pod %s/%s: %w", d.pod.Namespace, d.pod.Name, err)
	}
	d.sent = d.count
	return nil
}

// add leaves a page for the next turn if it may end inside a lookup. A pod tries its search domains
// first, and only the last query shows that these denials mean nothing.
func (d *denials) add(page api.FlowPage) {
	flows := page.Flows
	if len(flows) > 0 && !page.More && time.Since(flows[len(flows)-1].Time).Abs() < lookupTime && time.Since(flows[0].Time) < denialsOfPodEvery/2 {
		return
	}
	d.after = cmp.Or(page.Next, d.after)
	for _, l := range summary.Group(flows) {
		if l.Verdict != api.FlowDenied || l.Note == api.FlowMidstream {
			continue
		}
		d.count, d.first, d.last = min(d.count, math.MaxInt32-1)+1, cmp.Or(d.first, l.Time), l.Time
		if target := targetOf(l.Flow); !slices.Contains(d.targets, target) {
			if d.targets = append(d.targets, target); len(d.targets) > shownTargets {
				d.targets = slices.Delete(d.targets, shownTargets/2, shownTargets/2+1)
			}
		}
	}
}

// targetOf describes a denial. The sandbox chooses the name, but the record has escaped it. Of a
// policy it names only the kind, because a tenant may lack the right to read it.
func targetOf(f api.Flow) string {
	text := f.Name
	if len(text) > shownNameBytes {
		text = "..." + text[len(text)-shownNameBytes:]
	}
	if f.Protocol == api.FlowDNS {
		text = cmp.Or(text, ".")
	} else {
		if text = cmp.Or(text, f.Peer.String()); f.Port != 0 {
			text = net.JoinHostPort(text, fmt.Sprint(f.Port))
		}
		if text += "/" + f.Protocol; f.Private && f.Name != "" {
			text += "/private"
		}
	}
	if kind := otherPolicy.FindString(f.Rule); kind != "" {
		text += " (by " + kind + ")"
	}
	return text
}

func (w *Writer) sendDenials(ctx context.Context, d *denials) error {
	event := w.newEvent(d.pod, "EgressDenied", "denied: "+strings.Join(d.targets, ", "), d.pod.UID)
	event.Count, event.FirstTimestamp, event.LastTimestamp = d.count, metav1.NewTime(d.first), metav1.NewTime(d.last)
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if d.sent == 0 { // after a restart it may exist
		if err := w.createEvent(ctx, event); !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	patch, err := json.Marshal(map[string]any{"message": event.Message, "count": event.Count, "lastTimestamp": event.LastTimestamp})
	if err == nil {
		err = w.client.Core.Patch(types.MergePatchType).Namespace(event.Namespace).Resource("events").Name(event.Name).Body(patch).Do(ctx).Error()
	}
	if apierrors.IsNotFound(err) { // it has expired
		return w.createEvent(ctx, event)
	}
	return err
}
