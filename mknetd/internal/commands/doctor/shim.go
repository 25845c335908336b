package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net"
	"os"
	"path/filepath"
	"time"

	"mknet/internal/link/offline"
	"mknet/internal/linux/netns"
	"mknet/internal/linux/process"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// ShimStatus says whether a shim carries the packets of an endpoint.
type ShimStatus struct {
	// State is "-" for an endpoint without a shim, or a word that `mknetd endpoints --help` explains.
	State string
	// Offline is the shim's own account of that state, if it has given one.
	Offline api.Offline

	since time.Time // from when the child has had time to start; zero: it has started before
	agent string    // the URL that the shim dials, if it has answered
}

// Shim returns the status of the endpoint's shim. It gives the shim only a second, so that a list of
// endpoints appears soon.
func (n *Input) Shim(ctx context.Context, c *client.Client, ep endpoint.Endpoint) ShimStatus {
	return n.askShim(ctx, c, ep, time.Second).withReport(ctx, c, ep)
}

// askShim returns the status as the record, the list of processes and the shim's socket show it.
func (n *Input) askShim(ctx context.Context, c *client.Client, ep endpoint.Endpoint, wait time.Duration) ShimStatus {
	switch {
	case !ep.Mode.HasShim():
		return ShimStatus{State: "-"}
	case ep.Parked:
		return ShimStatus{State: "parked"}
	case ep.Binding == nil:
		return ShimStatus{State: "unbound", since: ep.CreatedAt}
	case n.isOutside(c):
		return ShimStatus{State: "unknown"}
	case ep.Binding.Carrier() == nil:
		return ShimStatus{State: "joining", since: ep.Binding.BoundAt}
	case !process.Lives(*ep.Binding.Carrier()):
		return ShimStatus{State: "dead"}
	case ep.Binding.Runtime != nil:
		return ShimStatus{State: runtimeStates[ep.Binding.Runtime.State], since: ep.UpdatedAt}
	}
	var status struct {
		State    string
		Agent    string
		Since    time.Time
		Counters struct{ Sessions uint64 }
	}
	conn, err := net.DialTimeout("unix", filepath.Join(n.Shims, ep.Generation.String()+".sock"), wait)
	if err != nil {
		if !process.IsShim(*ep.Binding.Shim) && queuesAreClosed(ctx, ep) {
			return ShimStatus{State: "dead"} // the runtime around it lives on
		}
		return ShimStatus{State: "alive"} // its socket may be in another folder
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(wait))
	switch err := json.NewDecoder(conn).Decode(&status); {
	case err == nil && status.Counters.Sessions > 0:
		return ShimStatus{State: status.State, agent: status.Agent} // the child has booted, so it gets no patience
	case err == nil:
		return ShimStatus{State: status.State, since: status.Since, agent: status.Agent}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return ShimStatus{State: "hangs"}
	case !process.Lives(*ep.Binding.Carrier()):
		return ShimStatus{State: "dead"}
	}
	return ShimStatus{State: "alive"} // it has closed its socket, and may be ending
}

// queuesAreClosed returns true if certainly no process has the endpoint's TUN open.
func queuesAreClosed(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := netns.Find(ctx, ep.Namespace)
	if err != nil {
		return false
	}
	defer ns.Close()
	open, err := links.New().HasOpenQueue(ctx, ep, ns)
	return err == nil && !open
}

// runtimeStates has mk-shim's words for the states of a runtime that carries packets itself.
var runtimeStates = map[string]string{
	endpoint.RuntimeReady:        "connected",
	endpoint.RuntimeDisconnected: "connecting",
	endpoint.RuntimeDegraded:     "hangs",
}

// withReport adds the shim's last report to mknetd. That report outlives the shim, and it also comes
// from a shim without a status socket.
func (s ShimStatus) withReport(ctx context.Context, c *client.Client, ep endpoint.Endpoint) ShimStatus {
	newerThanReport := s.State == "connected" || s.State == "hangs"
	if ep.Binding == nil || ep.Binding.Shim == nil || newerThanReport {
		return s
	}
	report, err := c.Counters(ctx, ep.Generation)
	if err != nil { // no shim has reported to this mknetd
		return s
	}
	switch cause := report.Offline.Cause; {
	case offline.ShimHasEnded(cause):
		s.State = "dead" // also if the process lives on, as a runtime that embeds the shim does
	case cause == "", s.State == "dead": // a shim that was killed has no last word
		return s
	case cause != offline.Unreached && cause != offline.Stopped:
		s.State = "offline"
	default:
		s.State = "connecting"
		if report.Counters.Sessions == 0 {
			s.since = cmp.Or(s.since, ep.Binding.BoundAt)
		}
	}
	s.Offline = report.Offline
	return s
}
