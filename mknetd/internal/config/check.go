package config

import (
	"cmp"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"mknet/mknetd/internal/metrics"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const (
	maxSocketBytes = 107 // size of sun_path without the final NUL (unix(7))
	maxPodPools    = 64
	maxMetadata    = 16
	maxConnections = 1 << 24
)

// check finds faults that setText cannot see in a single value.
func (c *Config) check(f *faults) {
	c.StateDir, c.PolicyDir = withoutFinalSlash(c.StateDir), withoutFinalSlash(c.PolicyDir)
	f.path("socket", c.Socket)
	f.path("stateDir", c.StateDir)
	f.path("policyDir", c.PolicyDir)
	if strings.HasPrefix(c.StateDir+"/", c.Socket+"/") {
		f.add("socket", "%q cannot be a socket, because stateDir makes it a directory", c.Socket)
	}
	if len(c.Socket) > maxSocketBytes {
		f.add("socket", "has %d bytes, Linux allows %d", len(c.Socket), maxSocketBytes)
	}
	if strings.ContainsAny(c.SocketGroup, " \t\n:/") {
		f.add("socketGroup", "%q is not the name or number of a group", c.SocketGroup)
	}
	if c.TCP != (TCP{}) {
		host, port, err := net.SplitHostPort(c.TCP.Address)
		if _, bad := strconv.ParseUint(port, 10, 16); err != nil || host == "" || bad != nil {
			f.add("tcp.address", "%q must be host:port", c.TCP.Address)
		}
		f.path("tcp.certificate", c.TCP.Certificate)
		f.path("tcp.key", c.TCP.Key)
		f.path("tcp.clientCA", c.TCP.ClientCA)
	}
	c.checkPools(f)
	c.checkIPv6(f)
	c.Flows.check(f)
	if c.Egress != "" && !validLink(c.Egress) {
		f.add("egress", "%q is not the name of an interface", c.Egress)
	}
	if err := endpoint.ValidateMTU(c.MTU); err != nil {
		f.add("mtu", "%d must be 0 or from %d to %d", c.MTU, endpoint.MinMTU, endpoint.MaxMTU)
	}
	if err := c.Resolver.Validate(); err != nil {
		f.add("resolver", "%s", err)
	}
	for _, peer := range c.ProbePeers {
		if !peer.Addr().IsGlobalUnicast() || peer.Addr().Is4In6() || peer.Addr().Zone() != "" || peer.Port() == 0 {
			f.add("probePeers", "%s must be the address of another machine, with a port", peer)
		}
	}
	c.checkNetworks(f)
	if len(c.MetadataAddresses) > maxMetadata {
		f.add("metadataAddresses", "has %d addresses, at most %d are allowed", len(c.MetadataAddresses), maxMetadata)
	}
	for i, a := range c.MetadataAddresses {
		key := fmt.Sprintf("metadataAddresses[%d]", i)
		if c.ChildPool.Contains(a) || c.ChildPool6.Contains(a) {
			f.add(key, "%s lies in an address pool", a)
		}
		if slices.Contains(c.MetadataAddresses[:i], a) {
			f.add(key, "%s occurs twice", a)
		}
	}
	if c.ConnectionLimit < 0 || c.ConnectionLimit > maxConnections {
		f.add("connectionLimit", "%d must be from 0 (no limit) to %d", c.ConnectionLimit, maxConnections)
	}
	f.choice("podPath", c.PodPath)
	f.choice("neighbourShare", c.NeighbourShare)
	f.choice("ebpf", c.EBPF)
	f.choice("tcx", c.TCX)
	if c.ShimGrace == 0 {
		f.add("shimGrace", "must not be 0: mknetd would cut off a shim that is just ending")
	}
	c.checkMetrics(f)
	c.Names.check(f)
	if c.Kubernetes.Enabled() {
		c.checkKubernetes(f)
	}
	f.choice("log.format", c.Log.Format)
}

func (c *Config) checkMetrics(f *faults) {
	// Only kubelet knows the node's address when it starts mknetd's pod.
	if port := os.Getenv("METRICS_PORT"); port != "" && c.Kubernetes.Enabled() {
		c.MetricsAddress = cmp.Or(c.MetricsAddress, net.JoinHostPort(os.Getenv("METRICS_IP"), port))
	}
	if c.MetricsAddress == "" {
		return
	}
	a, err := metrics.ParseAddress(c.MetricsAddress)
	switch {
	case err != nil:
		f.add("metricsAddress", "%s", err)
	case !a.Addr().IsLoopback() && !c.Kubernetes.Enabled():
		f.add("metricsAddress", "%q is not a loopback address, and metrics have no encryption (use a reverse proxy with TLS, or scrape the TCP listener of the API)", c.MetricsAddress)
	}
}

func (c *Config) checkKubernetes(f *faults) {
	k := &c.Kubernetes
	if len(c.PodPools) > 0 {
		f.add("pools", "must not be given: Kubernetes has a pod range for this node")
	}
	f.choice("kubernetes.routes", k.Routes)
	domain, err := policy.ParseDomain(k.ClusterDomain)
	if err != nil || strings.HasPrefix(domain, "*") {
		f.add("kubernetes.clusterDomain", "%q must be a domain name, such as cluster.local", k.ClusterDomain)
	}
	k.ClusterDomain = domain
	if k.VXLANPort < 1 || k.VXLANPort > 65535 {
		f.add("kubernetes.vxlanPort", "%d must be from 1 to 65535", k.VXLANPort)
	}
	k.checkEncryption(f)
	host, _ := os.Hostname()
	k.Node = cmp.Or(k.Node, os.Getenv("NODE_NAME"), strings.ToLower(host))
	c.NodeProbes = endpoint.Allow // kubelet checks its pods
}

func (k Kubernetes) checkEncryption(f *faults) {
	f.choice("kubernetes.encrypt", k.Encrypt)
	encrypts := k.Encrypt != "never"
	if encrypts && k.Routes == "direct" {
		f.add("kubernetes.encrypt", "needs the tunnel: set kubernetes.routes: vxlan")
	}
	if k.WireGuardPort < 1 || k.WireGuardPort > 65535 || encrypts && k.WireGuardPort == k.VXLANPort {
		f.add("kubernetes.wireguardPort", "%d must be from 1 to 65535, and differ from vxlanPort", k.WireGuardPort)
	}
	if len(k.ClusterCIDRs) > 0 && k.Routes == "direct" {
		f.add("kubernetes.clusterCIDRs", "needs the tunnel, because direct routes may use the default gateway")
	}
	for _, r := range k.ClusterCIDRs {
		if r.Bits() < 1 || r != r.Masked() || r.Addr().Is4In6() {
			f.add("kubernetes.clusterCIDRs", "%s must be a range of pods without host bits, such as 10.244.0.0/16", r)
		}
	}
}

func (c *Config) checkPools(f *faults) {
	if c.ChildPool.Addr().Is6() {
		f.add("childPool", "%s must be an IPv4 prefix, because every child needs an IPv4 address: put this one into childPool6", c.ChildPool)
		return
	}
	if err := c.Pools().Validate(); err != nil {
		f.add("childPool, transitPool", "%s", err)
		return
	}
	if len(c.PodPools) > maxPodPools {
		f.add("pools", "has %d pools, at most %d are allowed", len(c.PodPools), maxPodPools)
	}
	for i := range c.PodPools {
		p := &c.PodPools[i]
		if p.Name == policy.ChildPool {
			f.add(fmt.Sprintf("pools[%d].name", i), "%q is how policies name childPool", p.Name)
		}
		if !p.Gateway.IsValid() && p.Prefix.Addr().Is4() {
			p.Gateway = endpoint.FirstAddress(p.Prefix)
		}
	}
	if i := slices.IndexFunc(c.PodPools, func(p endpoint.Pool) bool { return !p.Prefix.IsValid() }); i >= 0 {
		f.add(fmt.Sprintf("pools[%d]", i), "needs a prefix, such as 10.66.0.0/16: every pod has an IPv4 address")
	} else if err := endpoint.CheckPools(c.PodPools, c.Pools()); err != nil {
		f.add("pools", "%s", err)
	}
}

// validLink returns true if Linux accepts this interface name (dev_valid_name).
func validLink(s string) bool {
	return len(s) <= endpoint.MaxIfNameBytes && s != "." && s != ".." &&
		!strings.ContainsFunc(s, func(r rune) bool { return r == '/' || r == ':' || r <= ' ' || r > '~' })
}
