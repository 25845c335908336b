package policy

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ebpf is the data path. If the kernel cannot load it, the host stack forwards the packets of
// pods, endpoints have no share of the memory for fragments, and there is no policy.
type ebpf struct {
	describing sync.Mutex // keeps an audit from writing its older view over that of the first dual-stack ADD

	err       atomic.Pointer[error] // error of the last attempt to open it
	awaited   atomic.Pointer[error] // see AwaitPolicies
	opened    atomic.Pointer[datapath.Datapath]
	flows     atomic.Pointer[flowlog.Log]        // set before opened
	status    atomic.Pointer[enforcer.Status]    // last known status of policy
	collected atomic.Pointer[datapath.Collected] // result of the last flow collection
	sources   atomic.Pointer[hostSources]        // for the enforced policies; nil in a cluster
}

// OpenDatapath opens the data path, unless it is open. The next repair of each endpoint
// attaches its programs. After an error the next audit tries again.
func (n *Manager) OpenDatapath() {
	n.changing.Lock() // so that no change of the rules is missed
	defer n.changing.Unlock()
	if n.Datapath() != nil {
		return
	}
	if err := n.policiesUnknown(); err != nil {
		n.ebpf.err.Store(&err)
		return
	}
	before := n.datapathTrouble()
	dualStack := slices.ContainsFunc(n.store.List(), endpoint.Endpoint.DualStack) // they would lose packets until EnableIPv6
	dp, err := datapath.Open(datapath.Config{Dir: n.cfg.PinDir(), Log: n.log, Guard: n.guard(), IPv6: dualStack, TCX: n.cfg.UsesTCX, StackOnly: n.cfg.PodPath == "host", Limit: 8 * n.cfg.ConnectionLimit, QueryRate: n.cfg.Names.Rate})
	if err == nil {
		flows := n.newFlowLog(dp)
		if err = n.describeHostTo(dp); err == nil {
			err = n.openPolicy(dp)
		}
		if err == nil {
			dp.Serve(n.links)
			n.work.Go(func() { n.followShaping(dp) })
			n.work.Go(func() { dp.FollowNeighbours(n.ctx) })
			n.work.Go(func() { flows.Run(n.ctx) })
			n.ebpf.flows.Store(flows)
			n.ebpf.opened.Store(dp)
			n.ebpf.err.Store(nil)
			return
		}
		flows.Close()
		_ = dp.Close() // return the first error
	}
	n.ebpf.err.Store(&err)
	if before == nil || before.Error() != err.Error() {
		n.log.Warn("no eBPF data path: one endpoint can use up the memory for fragments, policy is not enforced", "err", err)
	}
}

func (n *Manager) closeDatapath() {
	if dp := n.ebpf.opened.Swap(nil); dp != nil {
		n.ebpf.flows.Load().Close()
		if err := dp.Close(); err != nil {
			n.log.Error("close the data path", "err", err)
		}
	}
}

// datapathTrouble returns the error of the last attempt to open the data path.
func (n *Manager) datapathTrouble() error {
	if err := n.ebpf.err.Load(); err != nil {
		return *err
	}
	return nil
}

// followShaping repairs an endpoint when its host link gets or loses a bandwidth limit.
func (n *Manager) followShaping(dp *datapath.Datapath) {
	dp.FollowShaping(n.ctx, func(link string) {
		for _, ep := range n.store.List() {
			if ep.HostLink == link {
				n.repairs.Add(ep.Generation)
			}
		}
	})
}

// PathCounters returns the counters of a pod's eBPF programs.
func (n *Manager) PathCounters(ep endpoint.Endpoint) (api.CountersReply, error) {
	dp := n.Datapath()
	if dp == nil {
		return api.CountersReply{}, api.Errorf(api.NotFound, "endpoint %s: the host stack forwards pods, without counters (see `causes` of GET /v1/daemon/health)", ep.Generation)
	}
	counts, err := dp.Counters(ep.Address)
	if errors.Is(err, datapath.ErrNoEndpoint) {
		return api.CountersReply{}, api.Errorf(api.NotFound, "endpoint %s: %v in the data path yet", ep.Generation, err)
	}
	if err != nil {
		return api.CountersReply{}, err
	}
	reply := api.CountersReply{Generation: ep.Generation, ReportedAt: time.Now()}
	for i, c := range counts {
		reply.Path = append(reply.Path, api.PathCount{Outcome: datapath.Outcome(i).String(), Packets: c.Packets, Bytes: c.Bytes})
	}
	return reply, nil
}

// kindPolicy is the kind of an endpoint's object in the policy maps.
const kindPolicy = "policy"

// ObjectsOf returns the endpoint's policy and its eBPF programs. The policy comes first, so
// that it applies to the first packet.
func (n *Manager) ObjectsOf(ep endpoint.Endpoint) []kernel.Object {
	dp, name, entry := n.Datapath(), ep.Address.String(), n.enforcedEndpoint(ep)
	if dp == nil {
		unknown := n.policiesUnknown()
		if unknown == nil && ep.Policy == "" && len(n.rules.Entries()) == 0 && !n.enforcer.HasRules(entry) {
			return nil
		}
		return []kernel.Object{{
			Kind: kindPolicy, Name: name, Where: endpoint.InHost,
			Ensure: func(context.Context) error {
				if unknown != nil {
					return api.Retryablef(api.Unavailable, "%v", unknown)
				}
				return fmt.Errorf("policy of %s: cannot be enforced without the eBPF data path (see mknetd's log, or delete the policy)", name)
			},
			Check: kernel.NoFaults, Remove: func(context.Context) error { return nil },
		}}
	}
	return []kernel.Object{{
		Kind: kindPolicy, Name: name, Where: endpoint.InHost,
		Ensure: func(context.Context) error { return n.enforcer.SetEndpoint(entry) },
		Remove: func(context.Context) error {
			defer n.ebpf.flows.Load().Unwatch(entry.ID, true)
			return n.enforcer.RemoveEndpoint(entry)
		},
		Check: func(context.Context) (faults []endpoint.Fault, err error) {
			problems, err := n.enforcer.CheckEndpoint(ep.Address)
			for _, problem := range problems {
				faults = append(faults, endpoint.Fault{Kind: kindPolicy, Object: name, Where: endpoint.InHost, Problem: problem, Inspect: dp.Inspect("policy_points")})
			}
			return faults, err
		},
	}, {
		Kind: "bpf", Name: name, Where: endpoint.InHost,
		Ensure: func(context.Context) error { return dp.Ensure(ep) },
		Create: func(context.Context) error { return dp.Attach(ep, n.links.IndexOf(ep)) },
		Remove: func(context.Context) error {
			n.ebpf.flows.Load().Settle(entry.ID)
			return dp.Remove(ep)
		},
		Check: func(context.Context) ([]endpoint.Fault, error) { return dp.Check(ep) },
	}}
}

// guard returns the settings for the part of the firewall that is in the data path.
func (n *Manager) guard() *datapath.Guard {
	g := &datapath.Guard{Metadata: n.cfg.Metadata(), NAT64: n.cfg.NAT64Prefixes, TransitPool: n.cfg.TransitPool, RoutedFrom: n.cfg.RoutedFrom}
	g.TrustsPods = n.cfg.NeighbourShare != "all"
	if n.cfg.Kubernetes.Enabled() { // nodes and load balancers send to the addresses of pods
		g.RoutedFrom = []netip.Prefix{endpoint.IPv4.Anywhere(), endpoint.IPv6.Anywhere()}
	}
	return g
}

// Datapath returns the data path, or nil if it is not open.
func (n *Manager) Datapath() *datapath.Datapath { return n.ebpf.opened.Load() }

// Repair repairs the data path's table in nf_tables.
func (n *Manager) Repair() error {
	dp := n.Datapath()
	if dp == nil {
		return nil
	}
	mended, err := dp.EnsureTable()
	if mended {
		n.log.Warn("repaired", "object", "nf_tables table mknet", "err", err)
	}
	return err
}

// DescribeHost tells the data path the host's addresses and networks, after they may have changed.
func (n *Manager) DescribeHost() error {
	if dp := n.Datapath(); dp != nil {
		return n.describeHostTo(dp)
	}
	return nil
}

func (n *Manager) describeHostTo(dp *datapath.Datapath) error {
	n.ebpf.describing.Lock()
	defer n.ebpf.describing.Unlock()
	if err := dp.DescribeHost(n.host.UplinkAddrs()); err != nil {
		return err
	}
	reach, err := n.links.Reach(dp.HasIPv6())
	if err == nil {
		err = dp.DescribeReach(reach)
	}
	if err != nil {
		n.log.Error("cannot follow the host's routes, trying again in the next audit", "err", err)
	}
	networks, err := n.links.Networks()
	if err == nil {
		err = dp.DescribeNetworks(networks)
	}
	if err != nil { // it must not keep policies from working
		n.log.Error("cannot limit scans of the host's networks, trying again in the next audit", "err", err)
	}
	return nil
}
