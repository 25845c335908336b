package flowlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const (
	longestWait  = 10 * time.Second
	cursorFormat = "%x-%d" // the endpoint's ID, 0 or replicas, and the position
	howToRecord  = "give it a list or a policy, or configure `flows.record: all` and restart mknetd"
)

// Page answers a request. existing lists the node's endpoints.
func (l *Log) Page(ctx context.Context, req api.FlowRequest, existing func() []endpoint.Endpoint) (page api.FlowPage, err error) {
	wanted, err := filterOf(req)
	if err != nil {
		return page, err
	}
	id, at, err := l.start(req, existing)
	if err != nil {
		return page, err
	}
	timeout := time.After(longestWait)
	for {
		v, flows, err := l.next(id, req.Endpoint, at, wanted, []api.Flow{})
		if err != nil {
			return page, err
		}
		at = v.at
		l.markShared(flows, id == replicas)
		page = api.FlowPage{Flows: flows, Next: fmt.Sprintf(cursorFormat, id, at), More: at < v.end, Ended: v.finished, Replicas: id == replicas}
		page.Gap = l.gapSince(req.Since)
		if len(flows) > 0 || page.More || page.Ended || !req.Wait || req.After == "" {
			return page, nil
		}
		// The pause keeps waiting readers from waking each other for every record.
		select {
		case <-v.added:
			time.Sleep(drainEvery / 2)
		case <-timeout:
			return page, nil
		case <-ctx.Done():
			return page, nil
		}
	}
}

// next reads a page into buffer, which may be nil.
func (l *Log) next(id uint64, name string, at uint64, wanted filter, buffer []api.Flow) (*view, []api.Flow, error) {
	l.readers <- struct{}{}
	defer func() { <-l.readers }()
	v, err := l.viewOf(id, name, at)
	if err != nil {
		return nil, nil, err
	}
	flows, err := l.read(v, wanted, buffer[:0])
	return v, flows, err
}

// start returns the endpoint and the position at which a request begins.
func (l *Log) start(req api.FlowRequest, existing func() []endpoint.Endpoint) (id, at uint64, err error) {
	if req.After != "" {
		if _, err := fmt.Sscanf(req.After, cursorFormat, &id, &at); err != nil || fmt.Sprintf(cursorFormat, id, at) != req.After || (id == 0) != (req.Endpoint == "") {
			return 0, 0, api.Errorf(api.InvalidArgument, "after %.64q: must be `next` of a page for the same endpoint", req.After)
		}
		return id, at, nil
	}
	var live []endpoint.Endpoint
	if req.Endpoint != "" {
		live = endpoint.Find(existing(), req.Endpoint)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var logs map[uint64]*endpointLog
	if l.history != nil || l.cfg.Resume {
		if err := l.drainLocked(); err != nil {
			return 0, 0, err
		}
		logs = l.history.logs
	}
	if req.Endpoint != "" {
		id, err = find(req.Endpoint, live, logs)
	} else if len(logs) == 0 && !req.Wait {
		err = api.Errorf(api.FailedPrecondition, "no endpoint is recorded. To record one, %s", howToRecord)
	}
	if refusal, ok := errors.AsType[*api.Error](err); ok && l.cfg.File != "" && refusal.Code != api.InvalidArgument {
		refusal.Message += ". " + l.cfg.File + " may have records from before the last boot"
	}
	return id, 0, err
}

// gapSince returns nil unless the history begins after the time of a filter.
func (l *Log) gapSince(since time.Time) *api.FlowGap {
	l.mu.Lock()
	defer l.mu.Unlock()
	begins := time.UnixMicro(int64(l.history.base)).UTC()
	if since.IsZero() || !since.Before(begins) {
		return nil
	}
	return &api.FlowGap{HistoryBegins: begins, File: l.cfg.File}
}

// find prefers an existing endpoint. Among deleted ones it takes the latest.
func find(name string, live []endpoint.Endpoint, logs map[uint64]*endpointLog) (uint64, error) {
	var deleted []endpoint.Endpoint
	for _, log := range logs {
		deleted = append(deleted, endpoint.Find([]endpoint.Endpoint{log.record()}, name)...)
	}
	whole := func(ep endpoint.Endpoint) bool { return ep.HasName(name) }
	if slices.ContainsFunc(deleted, whole) && !slices.ContainsFunc(live, whole) {
		live = nil // the name of a deleted job, such as 1234, may begin an ID by chance
	}
	if len(live) > 1 && !whole(live[0]) {
		return 0, api.Errorf(api.InvalidArgument, "%.200q: means %d endpoints, among them %s and %s: give the address or network/container/interface", name, len(live), live[0].Attachment, live[1].Attachment)
	}
	idOf := func(ep endpoint.Endpoint) uint64 { return (&owner{generation: ep.Generation}).id() }
	recorded := func(ep endpoint.Endpoint) bool {
		log := logs[idOf(ep)]
		return log != nil && (log.legend != 0 || log.records > 0)
	}
	switch {
	case len(live) > 0 && !slices.ContainsFunc(live, recorded):
		return 0, api.Errorf(api.FailedPrecondition, "%.200q: is not recorded: %s", name, howToRecord)
	case len(live) == 1:
		return idOf(live[0]), nil
	case len(live) > 1:
		return replicas, nil
	}
	if deleted = endpoint.Find(deleted, name); len(deleted) == 0 {
		return 0, api.Errorf(api.NotFound, "%.200q: is no endpoint, and no deleted one with flow records", name)
	}
	otherLink := func(ep endpoint.Endpoint) bool {
		engine, _, _ := strings.Cut(ep.Network, "-")
		return (engine == "docker" || engine == "podman") && ep.IfName != deleted[0].IfName && ep.Address != deleted[0].Address
	}
	if whole(deleted[0]) && slices.ContainsFunc(deleted, otherLink) {
		return replicas, nil // a container with several networks, of which the last may have carried nothing
	}
	return idOf(slices.MaxFunc(deleted, func(a, b endpoint.Endpoint) int {
		return cmp.Compare(logs[idOf(a)].recency(), logs[idOf(b)].recency())
	})), nil
}

// filterOf checks the filters of a request.
func filterOf(req api.FlowRequest) (none filter, err error) {
	if !slices.Contains([]string{"", api.FlowAllowed, api.FlowDenied}, req.Verdict) {
		return none, api.Errorf(api.InvalidArgument, "verdict %.64q: must be allow or deny", req.Verdict)
	}
	if !slices.Contains([]string{"", policy.Egress.String(), policy.Ingress.String()}, req.Direction) {
		return none, api.Errorf(api.InvalidArgument, "direction %.64q: must be egress or ingress", req.Direction)
	}
	protocol := strings.ToLower(req.Protocol)
	if p, ok := policy.ParseProtocol(protocol); ok && p != policy.AnyProtocol {
		protocol = p.String()
	} else if protocol != "" && protocol != api.FlowDNS && protocol != api.FlowTLS && protocol != api.FlowHTTP {
		return none, api.Errorf(api.InvalidArgument,
			"protocol %.64q: must be tcp, udp, icmp, dns, tls, http or a number up to 255", req.Protocol)
	}
	var pattern string
	if req.Name != "" {
		if pattern, err = policy.ParseDomain(req.Name); err != nil {
			return none, api.Errorf(api.InvalidArgument, "name %.64q: %v", req.Name, err)
		}
	}
	part := strings.TrimPrefix(pattern, "*") // spares most names MatchDomain; records have them in lower case
	named := func(name string) bool {
		return name != "" && strings.Contains(name, part) && policy.MatchDomain(pattern, name)
	}
	return filter{req.Since, func(f *api.Flow) bool {
		if f.Trace && !req.Traces {
			return false
		}
		byCheck := (f.TLS && protocol == api.FlowTLS) || (f.HTTP && protocol == api.FlowHTTP)
		return f.Verdict == api.FlowsLost ||
			fits(req.Verdict, f.Verdict) && fits(req.Direction, f.Direction) &&
				(fits(protocol, f.Protocol) || byCheck) && fits(req.Port, f.Port) &&
				(!req.Peer.IsValid() || req.Peer.Contains(f.Peer)) && (pattern == "" || named(f.Name) || slices.ContainsFunc(f.OtherNames, named))
	}}, nil
}

// fits returns true if the filter is not set, or has this value.
func fits[T comparable](filter, value T) bool { return cmp.Or(filter, value) == value }
