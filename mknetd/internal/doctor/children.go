package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"mknet/spec/endpoint"
)

// Shim returns the state of the endpoint's shim: "-" for a pod, "unbound", "joining",
// "dead", "alive" (unknown), "hangs", or the state that the shim reports: "connected",
// or "connecting" if the child does not answer.
// It gives the shim only a second, so that a list of endpoints appears soon.
func (n *Node) Shim(ep endpoint.Endpoint) (state string, since time.Time) {
	return n.shim(ep, time.Second)
}

func (n *Node) shim(ep endpoint.Endpoint, wait time.Duration) (state string, since time.Time) {
	switch {
	case !ep.Mode.HasShim():
		return "-", since
	case ep.Binding == nil:
		return "unbound", ep.CreatedAt
	case ep.Binding.Carrier() == nil:
		return "joining", ep.Binding.BoundAt
	case !n.lives(*ep.Binding.Carrier()):
		return "dead", since
	case ep.Binding.Runtime != nil:
		return runtimeStates[ep.Binding.Runtime.State], ep.UpdatedAt
	}
	var status struct {
		State    string
		Since    time.Time
		Counters struct{ Sessions uint64 }
	}
	conn, err := net.DialTimeout("unix", filepath.Join(n.Shims, ep.Generation.String()+".sock"), wait)
	if err != nil {
		return "alive", since // its socket may be in another folder
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(wait))
	switch err := json.NewDecoder(conn).Decode(&status); {
	case err == nil && status.Counters.Sessions > 0:
		return status.State, since // the child has booted, so it gets no patience
	case err == nil:
		return status.State, status.Since
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "hangs", since
	case !n.lives(*ep.Binding.Carrier()):
		return "dead", since
	}
	return "alive", since // it has closed its socket, and may be ending
}

// runtimeStates has mk-shim's words for the states of a runtime that carries packets itself.
var runtimeStates = map[string]string{endpoint.RuntimeReady: "connected", endpoint.RuntimeDisconnected: "connecting", endpoint.RuntimeDegraded: "hangs"}

// lives returns true if the process still runs. Its PID may belong to another process
// now, so it compares the start time too.
func (n *Node) lives(p endpoint.Process) bool {
	fs, err := procfs.NewFS(n.Proc)
	if err != nil {
		return false
	}
	proc, err := fs.Proc(p.PID)
	if err != nil {
		return false
	}
	stat, err := proc.Stat()
	return err == nil && stat.Starttime == p.StartTime && stat.State != "Z"
}

// patience is how long a child may need to start.
const patience = time.Minute

func checkChildren(_ context.Context, n *Node) []Finding {
	states, times := make([]string, len(n.endpoints)), make([]time.Time, len(n.endpoints))
	var asking sync.WaitGroup
	for i, ep := range n.endpoints { // all at once, so that hanging shims share one wait
		asking.Go(func() { states[i], times[i] = n.shim(ep, replyWait) })
	}
	asking.Wait()
	broken := map[string][]endpoint.Endpoint{}
	for i, ep := range n.endpoints {
		if ep.State != endpoint.Ready || ep.DeleteRequested != nil { // its shim is meant to end
			continue
		}
		state, since := states[i], times[i]
		if ep.Binding != nil && ep.Binding.Runtime != nil {
			broken["runtime "+state] = append(broken["runtime "+state], ep)
		} else if state == "dead" || state == "hangs" || time.Since(since) > patience {
			broken[state] = append(broken[state], ep)
		}
	}
	var found []Finding
	add := func(state, what, do string) {
		if list := broken[state]; len(list) > 0 {
			found = append(found, Finding{What: what + ": " + more(Name(list[0]), len(list)), Do: fmt.Sprintf(do, list[0].Network)})
		}
	}
	add("dead", "mk-shim has ended, so a child kernel has no network", "have the runtime start mk-shim again (network %s); if it ends with code 14, this kernel lacks the multikernel vsock transport")
	add("hangs", "mk-shim does not answer", "kill it, and have the runtime start it again (network %s)")
	add("connecting", "a child kernel does not answer mk-shim", "see whether the child and mk-agent in it run; mk-shim stats has the last error (network %s)")
	add("joining", "mk-shim has not attached to its endpoint", "see mk-shim's log (network %s)")
	add("runtime dead", "a runtime has ended without RELEASE, so a child kernel has no network", "delete the container (network %s)")
	add("runtime hangs", "a runtime has stopped carrying the packets of a child kernel", "see the runtime's log, and start the container again (network %s)")
	add("runtime connecting", "a child kernel does not answer its runtime", "see whether the child runs (network %s)")
	add("unbound", "a container got a network for child kernels, and no child uses it", "for ordinary containers set \"mode\": \"veth\" in network %s")
	return found
}
