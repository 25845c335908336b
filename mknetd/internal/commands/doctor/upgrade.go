package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"strings"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netlink"

	"mknet/internal/linux/netns"
	"mknet/internal/text/cure"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/tc"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/spec/version"
)

// checkUpgrade names setups of a running older mknetd that this release treats differently.
// spec/old-releases.md has the same list.
func checkUpgrade(ctx context.Context, n *Input) []Finding {
	if n.daemonErr != nil || n.health.Version == "" || n.health.Version == version.Version {
		return nil
	}
	running, err := n.client.Config(ctx)
	if err != nil {
		return one("the running mknetd does not tell its features: "+err.Error(), cure.ReadLog())
	}
	if slices.Contains(running.Features, records.FeatureAllowList) { // 0.5 or later has all changes below
		return nil
	}
	named, err := datapath.WithNames(n.Config.PinDir()) // 0.1 and 0.2 have no names
	if errors.Is(err, fs.ErrPermission) {
		n.noteMapError(err)
	}
	if slices.Contains(running.Features, "ipv6") { // 0.4 or later
		return slices.Concat(n.ownNetworks6(named), n.unmaskedInCluster())
	}
	return slices.Concat(n.publicPods(named), n.changedPolicies(ctx), n.changedGuests(), n.unmaskedInCluster())
}

const addPrivate = "nothing if no allowed name leads there. Otherwise add `private: true` beside that domain"

// sharedSpace (RFC 6598) was private in all releases.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

func isPublic(a netip.Addr) bool {
	return a.IsGlobalUnicast() && !a.IsPrivate() && !sharedSpace.Contains(a)
}

// about returns one finding for all matching endpoints, or none.
func (n *Input) about(what, do string, matches func(endpoint.Endpoint) bool) []Finding {
	list := slices.DeleteFunc(slices.Clone(n.endpoints), func(ep endpoint.Endpoint) bool { return !matches(ep) })
	if len(list) == 0 {
		return nil
	}
	return one("after the upgrade, "+what+": "+more(records.Name(list[0]), len(list)),
		do+": "+n.showCommand(list[0].Generation))
}

func (n *Input) publicPods(named []netip.Addr) []Finding {
	return n.about("a domain name no longer opens a pod with a public address", addPrivate, func(ep endpoint.Endpoint) bool {
		return len(named) > 0 && ep.Mode.IsPod() && isPublic(ep.Address) &&
			!slices.ContainsFunc(n.Config.PodPools, func(p endpoint.Pool) bool { return p.Prefix.Contains(ep.Address) })
	})
}

func (n *Input) ownNetworks6(named []netip.Addr) []Finding {
	networks, err := links.New().Networks()
	if err != nil {
		return one("the IPv6 routes cannot be read: "+err.Error(), n.runAgain())
	}
	at := slices.IndexFunc(networks, func(on links.Network) bool { return on.Prefix.Addr().Is6() && isPublic(on.Prefix.Addr()) })
	if origin, _ := n.resolverOrigin(); at < 0 || origin.Version != "" { // such a resolver closes them already
		return nil
	}
	return n.about(fmt.Sprintf("a domain name no longer opens the host's IPv6 networks, such as %s, for", networks[at].Prefix), addPrivate,
		func(ep endpoint.Endpoint) bool { return ep.DualStack() && slices.Contains(named, ep.Address) })
}

func (n *Input) unmaskedInCluster() []Finding {
	if k := n.Config.Kubernetes; !k.Enabled() || k.Routes == "direct" {
		return nil
	}
	return n.about("a pod without NAT cannot reach a NodePort or hostPort of another node", "nothing if it uses none. Otherwise let it use the Service's address",
		func(ep endpoint.Endpoint) bool {
			return ep.Mode.IsPod() && !ep.IPMasq || ep.DualStack() && !n.Config.Masquerade6
		})
}

func (n *Input) changedPolicies(ctx context.Context) (found []Finding) {
	rejectsAll := func(s policy.SecurityGroupSpec) bool { return s.EgressDefault == policy.Reject && len(s.Egress) == 0 }
	needsResolver := slices.ContainsFunc(n.endpoints, func(ep endpoint.Endpoint) bool {
		own, err := policy.ParseOwn([]byte(ep.Policy))
		return err == nil && rejectsAll(own.Spec)
	})
	documents, _ := n.client.Policies(ctx, "", "") // a node without a data path has no policies
	for _, d := range documents {
		objects, _ := policy.Parse([]byte(d.Manifest)) // `config check` reports faulty ones
		for _, o := range objects {
			switch o := o.(type) {
			case *policy.SecurityGroup:
				needsResolver = needsResolver || rejectsAll(o.Spec)
			case *policy.Attachment:
				if slices.ContainsFunc(o.Spec.Endpoints, func(s policy.Selector) bool { return strings.Contains(s.Namespace+s.Network, "*") }) {
					found = append(found, Finding{
						What: fmt.Sprintf("after the upgrade, the * in a namespace or network of %s begins to select endpoints", o.Key()),
						Do: "nothing if they should get its groups. Otherwise remove that selector: " +
							n.mknetd("policy", "get", o.Key().String()),
					})
				}
			}
		}
	}
	if _, err := n.resolverOrigin(); needsResolver && err != nil {
		found = append(found, Finding{
			What: "after the upgrade, lookups under `egressDefault: reject` without an egress rule time out, because the resolver does not run",
			Do:   cure.StartResolver(),
		})
	}
	return found
}

func (n *Input) changedGuests() []Finding {
	return slices.Concat(
		n.about("a policy also closes the servers in the namespace of a VMM or shim", "nothing if the guest has no policy, or needs none of them. Otherwise write a rule for its gateway",
			func(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() && inNamespace(ep, hasServer) }),
		n.about("an ingress qdisc leaves a TAP degraded and its first hop open", "remove that qdisc",
			func(ep endpoint.Endpoint) bool {
				return ep.TAP.Name != "" && !tc.HasTCX() && inNamespace(ep, func() bool { return hasIngressQdisc(ep.TAP.Name) })
			}))
}

// inNamespace returns false if the namespace is gone.
func inNamespace(ep endpoint.Endpoint, test func() bool) (yes bool) {
	ns, err := netns.Open(ep.Namespace.Path)
	if err != nil {
		return false
	}
	defer ns.Close()
	return ns.Do(func() error { yes = test(); return nil }) == nil && yes
}

// hasServer looks for a socket that waits for peers, apart from those for loopback and mknetd's DHCP.
func hasServer() bool {
	const dhcpPort = 67
	proc, err := procfs.NewFS("/proc/thread-self")
	if err != nil {
		return false
	}
	// A missing file has no sockets.
	tcp, _ := proc.NetTCP()   //nolint:staticcheck // netlink needs CONFIG_INET_DIAG
	tcp6, _ := proc.NetTCP6() //nolint:staticcheck // the same
	udp, _ := proc.NetUDP()
	udp6, _ := proc.NetUDP6()
	for _, s := range slices.Concat(tcp, tcp6, procfs.NetTCP(udp), procfs.NetTCP(udp6)) {
		if s.RemPort == 0 && s.LocalPort != dhcpPort && !s.LocalAddr.IsLoopback() {
			return true
		}
	}
	return false
}

func hasIngressQdisc(name string) bool {
	link, err := netlink.LinkByName(name)
	if err != nil {
		return false
	}
	all, _ := netlink.QdiscList(link) // the link may be gone by now
	return slices.ContainsFunc(all, func(q netlink.Qdisc) bool { return q.Type() == "ingress" })
}
