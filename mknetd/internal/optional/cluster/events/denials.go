package events

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/flows/summary"
	"mknet/spec/allowlist"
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
	// pagesOfTurn limits the time for which one pod's records hold up other pods.
	pagesOfTurn = 8
)

// Endpoints is the part of the daemon that knows the denials.
type Endpoints interface {
	Listed() []endpoint.Endpoint
	Flows(context.Context, api.FlowRequest) (api.FlowPage, error)
}

// Lists knows the pods with an allow list.
type Lists interface {
	HasAllowLists() bool
	Reference(endpoint.Pod) corev1.ObjectReference
	// Spellings returns the names in a pod's list, by the full name and the ClusterIPs of their Service.
	// It returns nil after the pod's end.
	Spellings(pod types.UID) map[string]string
}

// denialReporter keeps the Events of the pods with an allow list up to date.
type denialReporter struct {
	*Writer
	from  Endpoints
	lists Lists

	pods   map[endpoint.Generation]*listedPod
	served map[string]time.Time // by namespace
}

// listedPod follows the flow records of one pod.
type listedPod struct {
	listedAt        time.Time // the last turn at which its endpoint had a list
	after           string    // position in the records
	refusals        *summary.Refusals
	spellings       map[string]string
	denied, audited series
}

// series is one Event that grows.
type series struct {
	tally
	pod     corev1.ObjectReference
	pending bool    // the tally has changed
	leave   reserve // for the pending write
	exists  bool    // in the API server
	triedAt time.Time
}

// ReportDenials runs until ctx ends. While no pod has a list, it only waits for used.
func (w *Writer) ReportDenials(ctx context.Context, from Endpoints, lists Lists, used <-chan struct{}) {
	r := w.newDenialReporter(from, lists)
	for ctx.Err() == nil {
		if len(r.pods) == 0 && !lists.HasAllowLists() {
			wakeup.Wait(ctx, used)
		}
		r.turn(ctx)
		wakeup.Sleep(ctx, denialsEvery)
	}
}

func (w *Writer) newDenialReporter(from Endpoints, lists Lists) *denialReporter {
	return &denialReporter{
		Writer: w,
		from:   from,
		lists:  lists,
		pods:   map[endpoint.Generation]*listedPod{},
		served: map[string]time.Time{},
	}
}

func (r *denialReporter) newListedPod(pod corev1.ObjectReference) *listedPod {
	return &listedPod{
		spellings: r.lists.Spellings(pod.UID),
		refusals:  summary.NewRefusals(pod.Namespace),
		denied:    series{tally: tally{wording: deniedWording}, pod: pod, leave: urgent},
		audited:   series{tally: tally{wording: auditedWording}, pod: pod, leave: urgent},
	}
}

// turn reads new records, and writes at most one Event.
func (r *denialReporter) turn(ctx context.Context) {
	now := time.Now()
	for _, ep := range r.from.Listed() {
		if r.pods[ep.Generation] == nil {
			r.pods[ep.Generation] = r.newListedPod(r.lists.Reference(ep.Pod))
		}
		r.pods[ep.Generation].listedAt = now
	}
	var due []*series
	for generation, pod := range r.pods {
		records := r.readRecords(ctx, generation, pod)
		allTold := records == 0 && !pod.refusals.Waiting() && !pod.denied.pending && !pod.audited.pending
		gone := now.Sub(pod.listedAt)
		if gone > denialsKept || (gone > 0 && allTold) {
			delete(r.pods, generation)
			continue
		}
		for _, s := range []*series{&pod.denied, &pod.audited} {
			if s.pending && now.Sub(s.triedAt) >= denialsOfPodEvery && r.backoff.allows(s.pod, s.leave) {
				due = append(due, s)
			}
		}
	}
	maps.DeleteFunc(r.served, func(_ string, at time.Time) bool { return now.Sub(at) > denialsKept })
	if len(due) > 0 {
		r.writeSeries(ctx, slices.MinFunc(due, r.compareTurns))
	}
}

// readRecords returns the number of new records.
func (r *denialReporter) readRecords(ctx context.Context, of endpoint.Generation, pod *listedPod) (records int) {
	for range pagesOfTurn {
		now := time.Now()
		request := api.FlowRequest{Endpoint: of.String(), After: pod.after, Direction: policy.Egress.String()}
		page, _ := r.from.Flows(ctx, request) // after an error it is empty; health reports trouble with records
		pod.after = cmp.Or(page.Next, pod.after)
		records += len(page.Flows)
		r.noteRefusals(pod, pod.refusals.Next(page, now))
		if !page.More {
			break
		}
	}
	return records
}

func (r *denialReporter) noteRefusals(pod *listedPod, flows []api.Flow) {
	if len(flows) == 0 {
		return
	}
	if present := r.lists.Spellings(pod.denied.pod.UID); present != nil {
		pod.spellings = present
	}
	for _, f := range flows {
		if strings.HasPrefix(f.Entry, allowlist.DenialMark) { // the tenant expects it
			continue
		}
		f = asListed(f, pod.spellings)
		if f.Verdict == api.FlowDenied {
			pod.denied.note(f)
		} else {
			pod.audited.note(f)
		}
	}
}

func (s *series) note(f api.Flow) {
	s.pending = true
	isNew := s.add(f)
	if isNew {
		s.leave = min(s.leave, news)
	}
}

// compareTurns puts the namespace first that has waited longest, and there the most urgent Event.
func (r *denialReporter) compareTurns(a, b *series) int {
	return cmp.Or(
		r.served[a.pod.Namespace].Compare(r.served[b.pod.Namespace]),
		cmp.Compare(a.leave, b.leave),
		cmp.Or(a.triedAt, a.first).Compare(cmp.Or(b.triedAt, b.first)),
	)
}

func (r *denialReporter) writeSeries(ctx context.Context, s *series) {
	s.triedAt = time.Now()
	r.served[s.pod.Namespace] = s.triedAt

	event := r.newEvent(s.pod, s.reason, s.message(), s.pod.UID, s.identity)
	event.Count = s.count
	event.FirstTimestamp = metav1.NewTime(s.first)
	event.LastTimestamp = metav1.NewTime(s.last)
	result := r.write(ctx, event, s.exists)
	if result == unanswered {
		return
	}
	s.exists = s.exists || result == written
	s.pending = false
	s.leave = repetition
}
