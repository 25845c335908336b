package allowlist

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"mknet/spec/policy"
)

// This file finds the Service that a name of a pod's list stands for.

// serviceName is SERVICE.NAMESPACE, or HOST.SERVICE.NAMESPACE for one of its pods.
type serviceName string

func (n serviceName) labels() []string { return strings.Split(string(n), ".") }

func (n serviceName) hasHost() bool { return len(n.labels()) > 2 }

// service returns the key for Cluster.Find.
func (n serviceName) service() string {
	labels := n.labels()
	return strings.Join(labels[max(0, len(labels)-2):], ".")
}

func lastLabel(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

func (c *Cluster) fullName(n serviceName) string { return string(n) + ".svc." + c.Domain }

// certainName returns true for a name that can mean nothing but a Service.
func (c *Cluster) certainName(name string) (serviceName, bool) {
	if name != "*" && !strings.Contains(name, ".") {
		return serviceName(name + "." + c.Namespace), true
	}
	short, certain := strings.CutSuffix(strings.TrimSuffix(name, "."+c.Domain), ".svc")
	return serviceName(short), certain
}

// search tries a name such as db.shop in the order of a pod's search domains.
func (c *Cluster) search(name string) (serviceName, *Service) {
	dots := strings.Count(name, ".")
	if dots == 1 {
		pod := serviceName(name + "." + c.Namespace)
		if s := c.Find(pod.service()); s != nil && s.isHeadless() && c.Find(name) == nil {
			return pod, s
		}
	}
	if dots > 2 {
		return "", nil
	}
	s := c.Find(serviceName(name).service())
	if dots == 2 && s != nil && !s.isHeadless() {
		return "", nil // only the pods of a headless Service have such names
	}
	return serviceName(name), s
}

// classicDomains and the countries have most sites. Newer domains, such as dev, prod and shop, are
// usual names of namespaces too.
var classicDomains = []string{"com", "org", "net", "edu", "gov", "mil", "int", "info", "biz", "arpa"}

// privateDomains are usual in private networks (RFC 6762, appendix G).
var privateDomains = []string{"local", "intranet", "internal", "private", "corp", "home", "lan"}

// looksLikeSite keeps the owner of a namespace org from taking over the entry example.org.
func (e entry) looksLikeSite() bool {
	top := lastLabel(e.peer.Domain)
	if slices.Contains(privateDomains, top) {
		return true
	}
	_, public := publicsuffix.PublicSuffix("x." + top)
	country := len(top) == 2
	return public && (country || slices.Contains(classicDomains, top) || e.isPublicTLS())
}

func (e entry) isPublicTLS() bool {
	isTLS := func(s service) bool { return s.protocol == policy.TLS }
	return !e.peer.Private && slices.ContainsFunc(e.services, isTLS)
}

// doubtOfWord takes a lone word for prose, unless it is a Service of the pod's namespace.
func (c *Cluster) doubtOfWord(e entry) error {
	if !e.absolute && c.Find(e.peer.Domain+"."+c.Namespace) != nil {
		return e.doubt
	}
	return fmt.Errorf("%w. No Service has that name now", errProse)
}

// withoutServices returns the rules that may be for sites.
func (c *Cluster) withoutServices(rules []policy.GroupEgress) []policy.GroupEgress {
	if c == nil {
		return rules
	}
	return slices.DeleteFunc(slices.Clone(rules), func(r policy.GroupEgress) bool {
		_, certain := c.certainName(r.To[0].Domain)
		return certain
	})
}
