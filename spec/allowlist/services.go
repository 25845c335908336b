package allowlist

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/spec/policy"
)

// These bound the work and the memory that the owner of a Service can cause.
const (
	MaxServicePorts = 64
	MaxClusterRules = 8192 // of List.Rules
)

// ErrTooManyServices means that a list exceeds MaxClusterRules. It may still fit without Options.Cluster.
var ErrTooManyServices = fmt.Errorf("the allow list has more than %d pairs of peer and port", MaxClusterRules)

// maxExternalNames ends a loop of ExternalNames.
const maxExternalNames = 4

// Cluster lets the list of a pod name Services, as docs/pods.md describes.
type Cluster struct {
	Namespace string // of the pod
	Domain    string // such as cluster.local

	// Find returns the Service NAME.NAMESPACE, or nil.
	Find         func(name string) *Service
	HasNamespace func(name string) bool
}

// Service is the part of a Kubernetes Service that a list needs.
type Service struct {
	ClusterIPs   []netip.Addr
	Ports        []ServicePort // nil: none, or more than MaxServicePorts
	ExternalName string        // a valid name without a wildcard, or empty
}

// ServicePort is a port at which clients reach a Service.
type ServicePort struct {
	Protocol policy.Protocol
	Number   uint16
}

func (p ServicePort) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Protocol) }

func (p ServicePort) service() service {
	return service{p.Protocol, policy.PortRange{From: p.Number, To: p.Number}, p.Protocol == policy.TCP}
}

func (s service) has(p ServicePort) bool {
	sameProtocol := s.protocol == p.Protocol || (s.protocol.IsChecked() && p.Protocol == policy.TCP)
	return sameProtocol && s.ports.From <= p.Number && p.Number <= s.ports.To
}

func (s *Service) isHeadless() bool { return len(s.ClusterIPs) == 0 && s.ExternalName == "" }

// addInCluster adds the rules for the Service that an entry names. It returns false if the entry
// also counts as it is written.
func (l *List) addInCluster(c *Cluster, e entry) (replaced bool) {
	written := e.peer.Domain
	isFull := strings.HasSuffix(written, ".svc."+c.Domain)
	if written == "" || written == "*" || e.isLoopbackName() || (e.absolute && !isFull) {
		return false
	}
	name, certain := c.certainName(written)
	if !certain {
		return l.addAmbiguous(c, e)
	}
	s := c.Find(name.service())
	if s != nil {
		l.addService(c, e, name, s, maxExternalNames)
		return true
	}
	if !strings.HasPrefix(name.service(), "*") {
		l.warnOfMissing(written, name)
		return false
	}
	l.hasClusterIP = true
	l.addByName(c, name, e.services)
	return isFull
}

// denyInCluster adds the denials for the Service that an entry names. They cover all that it would allow.
func (l *List) denyInCluster(c *Cluster, e entry) {
	var allowed List
	allowed.addInCluster(c, e)
	l.Warnings = append(l.Warnings, allowed.Warnings...)
	for _, g := range Grants(allowed.Rules...) {
		e.peer = g.site()
		l.Denials = append(l.Denials, e.denials()...)
	}
}

// addAmbiguous is addInCluster for a name that may also be a whole domain name.
func (l *List) addAmbiguous(c *Cluster, e entry) (replaced bool) {
	written := e.peer.Domain
	name, s := c.search(written)
	isOwn := s != nil && lastLabel(written) == c.Namespace
	switch {
	case written == "*."+c.Namespace:
		l.warn("%s is taken as a whole domain: write %[1]s.svc for the Services, or %[1]s. for the domain", written)
	case e.looksLikeSite() && !isOwn:
		if s != nil {
			l.warn("%s is taken as a site: write %s.svc for the Service, or %[1]s. for the site", written, name)
		}
	case s != nil:
		l.addService(c, e, name, s, maxExternalNames)
		// A longer name may be no pod's, and then resolves as a site.
		return isOwn || strings.Count(written, ".") == 1
	case name == "" || strings.HasPrefix(name.service(), "*"):
	case c.HasNamespace(lastLabel(written)):
		l.warnOfMissing(written, name)
	}
	return false
}

func (l *List) warnOfMissing(written string, name serviceName) {
	service, namespace, _ := strings.Cut(name.service(), ".")
	l.warn("%s names no Service: the namespace %q has no %q yet", written, namespace, service)
}

func (l *List) addService(c *Cluster, e entry, name serviceName, s *Service, hopsLeft int) {
	l.noteSpelling(c.fullName(name), e)
	switch {
	case s.ExternalName != "":
		l.addExternalName(c, e, name, s, hopsLeft)
	case s.isHeadless() || name.hasHost():
		l.warnOfUDP(e, s)
		l.addByName(c, name, e.servicesByName(s))
	default:
		if l.ClusterIPs == nil {
			l.ClusterIPs = map[string][]netip.Addr{}
		}
		l.ClusterIPs[c.fullName(name)] = s.ClusterIPs
		l.addClusterIPs(e, s)
		l.addLookup(c.fullName(name))
		l.addLookup("*." + c.fullName(name)) // its SRV records
	}
}

// warnOfUDP notices a forgotten /udp.
func (l *List) warnOfUDP(e entry, s *Service) {
	for _, wanted := range e.services {
		udp := ServicePort{policy.UDP, wanted.ports.From}
		if !e.isBare() && slices.Contains(s.Ports, udp) && !slices.ContainsFunc(s.Ports, wanted.has) {
			l.warn("a port without /udp means TCP: write %s:%s", e.peer.Domain, udp)
		}
	}
}

func (l *List) noteSpelling(target string, e entry) {
	if l.Spellings == nil {
		l.Spellings = map[string]string{}
	}
	l.Spellings[target] = e.peer.Domain
}

// addByName opens the addresses that the pod gets for a Service, and for the names of its pods.
func (l *List) addByName(c *Cluster, name serviceName, services []service) {
	l.addRules(policy.Peer{Domain: c.fullName(name), Private: true}, services...)
	if !name.hasHost() && !strings.HasPrefix(string(name), "*") {
		l.addRules(policy.Peer{Domain: "*." + c.fullName(name), Private: true}, services...)
	}
}

// addLookup lets a name resolve. Its answers open nothing, so a former ClusterIP closes with its Service.
func (l *List) addLookup(name string) {
	l.Rules = append(l.Rules, Lookup(name).Rule())
}

// addExternalName leaves /private to the tenant, because the target's owner chooses its addresses.
func (l *List) addExternalName(c *Cluster, e entry, name serviceName, s *Service, hopsLeft int) {
	services := e.servicesByName(s)
	short, inCluster := strings.CutSuffix(s.ExternalName, ".svc."+c.Domain)
	if inCluster && hopsLeft > 0 {
		if target := c.Find(serviceName(short).service()); target != nil {
			l.addService(c, e, serviceName(short), target, hopsLeft-1)
			byName := target.isHeadless() || serviceName(short).hasHost()
			alias := policy.Peer{Domain: c.fullName(name), Private: e.peer.Private || byName}
			l.addRules(alias, e.servicesByName(target)...)
			return
		}
	}
	for _, domain := range []string{c.fullName(name), s.ExternalName} {
		site := policy.Peer{Domain: domain, Private: e.peer.Private}
		l.addRules(site, withChecks(site, services...)...)
	}
}

// isBare returns true for an entry with neither port nor protocol.
func (e entry) isBare() bool { return e.defaultPort && e.services[0].protocol == policy.TLS }

// servicesByName is for a Service without a ClusterIP. Its ports are only hints. A bare entry
// has always opened its port 443, and must not become wider if that is the right one.
func (e entry) servicesByName(s *Service) []service {
	all := slices.Clone(e.services)
	if e.isBare() && !slices.ContainsFunc(s.Ports, e.services[0].has) {
		for _, p := range s.Ports {
			all = append(all, p.service())
		}
	}
	return all
}

// addClusterIPs needs no query and no server name: client-go sends neither for the API server.
func (l *List) addClusterIPs(e entry, s *Service) {
	l.hasClusterIP = true
	l.warnOfUDP(e, s)
	var open []service
	for _, wanted := range e.services {
		found := s.portsFor(wanted, e.isBare())
		if len(found) == 0 {
			l.warn("the Service %s has no port %s, only %s", e.peer.Domain,
				portsText(wanted.rule(e.peer)), strings.Trim(fmt.Sprint(s.Ports), "[]"))
		}
		for _, port := range found {
			if !slices.Contains(open, port) {
				open = append(open, port)
			}
		}
	}
	for _, a := range s.ClusterIPs {
		l.noteSpelling(a.String(), e)
		l.addRules(policy.Peer{CIDR: netip.PrefixFrom(a, a.BitLen())}, open...)
	}
}

// portsFor leaves out other ports, because with IPVS they lead to the node itself.
func (s *Service) portsFor(wanted service, all bool) (found []service) {
	if s.Ports == nil || wanted.protocol == policy.ICMP {
		if wanted.protocol.IsChecked() {
			wanted.protocol = policy.TCP
		}
		return []service{wanted}
	}
	for _, p := range s.Ports {
		if all || wanted.has(p) {
			found = append(found, p.service())
		}
	}
	return found
}

// NetworksBesideServices returns the private networks of a list that also names a Service with a
// ClusterIP. That name opens the Service, so its author may not need them.
func (l List) NetworksBesideServices() (networks []netip.Prefix) {
	for _, rule := range l.Rules {
		network := rule.To[0].CIDR
		if l.hasClusterIP && network.Addr().IsPrivate() && !network.IsSingleIP() {
			networks = append(networks, network)
		}
	}
	return networks
}
