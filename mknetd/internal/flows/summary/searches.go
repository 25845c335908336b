package summary

import (
	"iter"
	"slices"
	"strings"
	"time"

	"mknet/spec/api"
)

const (
	servicesLabel = ".svc."
	// maxSearchDomains is the limit of Kubernetes for one pod.
	maxSearchDomains = 32
)

// searches finds the queries of a pod that belong to one lookup. mknetd cannot read the pod's
// resolv.conf, but kubelet gives it a fixed order. For the name db in the namespace shop:
//
//  1. db.shop.svc.DOMAIN
//  2. db.svc.DOMAIN, which reveals both db and DOMAIN
//  3. db.DOMAIN
//  4. db with each search domain of the node and of the pod's dnsConfig
//  5. db, which comes first instead if the name has at least ndots dots
//
// The names 1 to 4 are the forms of db, and db is their base.
type searches struct {
	namespace string
	names     map[string]*queriedName
	domains   []string // the search domains so far, each after a dot
}

// queriedName sums up the recent queries for a name.
type queriedName struct {
	text            string
	used            time.Time // by any record, also as a base
	asked, notFound time.Time // the latest
	notFoundA       time.Time // the latest for the type A
	refused         bool      // the verdict of the latest
	rule            string
	hasAddress      bool // an allowed query was of type A; other types often get an empty answer

	base          *queriedName
	forms         []*queriedName
	clusterDomain string    // after a dot; set at step 2
	leftCluster   time.Time // of step 3; zero again at step 5

	held, reported time.Time // for Refusals
}

func (n *queriedName) isSearched() bool { return n.clusterDomain != "" }

// exists reports whether the latest lookup has found the name. A query of the type A decides, as in lookupsWithA.
func (n *queriedName) exists() bool {
	notFound := n.notFound
	if n.hasAddress {
		notFound = n.notFoundA
	}
	return !n.refused && notFound.Before(n.asked.Add(-searchTime))
}

func (s *searches) ensure(text string) *queriedName {
	if s.names[text] == nil {
		s.names[text] = &queriedName{text: text}
	}
	return s.names[text]
}

// add takes the record of a query.
func (s *searches) add(f api.Flow) *queriedName {
	n := s.ensure(f.Name)
	n.used = f.Time
	if f.Note == api.FlowNotFound {
		n.notFound = f.Time
		if f.QueryType == "A" {
			n.notFoundA = f.Time
		}
		return n
	}
	n.asked = f.Time
	n.refused = isRefused(f)
	n.rule = f.Rule
	n.hasAddress = n.hasAddress || (f.QueryType == "A" && !n.refused)
	n.leftCluster = time.Time{}
	s.beginSearch(n)
	s.continueSearch(n)
	return n
}

// beginSearch looks for step 2.
func (s *searches) beginSearch(second *queriedName) {
	at := strings.LastIndex(second.text, servicesLabel)
	if at < 0 {
		return
	}
	text, suffix := second.text[:at], second.text[at:]
	first := s.names[text+"."+s.namespace+suffix]
	if first == nil || !near(first.asked, second.asked, searchTime) {
		return
	}
	base := s.ensure(text)
	base.used = second.asked
	base.clusterDomain = strings.TrimPrefix(suffix, ".svc")
	s.link(base, first)
	s.link(base, second)
}

// continueSearch looks for the steps 3 and 4.
func (s *searches) continueSearch(n *queriedName) {
	for base := range s.shorter(n) {
		if !base.isSearched() {
			continue
		}
		if n.text[len(base.text):] == base.clusterDomain {
			base.leftCluster = n.asked
			s.link(base, n)
		} else if near(base.leftCluster, n.asked, searchTime) && !strings.HasSuffix(n.text, base.clusterDomain) {
			s.link(base, n)
		}
		return
	}
}

func (s *searches) link(base, form *queriedName) {
	form.base = base
	if slices.Contains(base.forms, form) {
		return
	}
	base.forms = slices.DeleteFunc(base.forms, func(old *queriedName) bool { return s.names[old.text] != old })
	if len(base.forms) < maxSearchDomains {
		base.forms = append(base.forms, form)
	}
	domain := form.text[len(base.text):]
	if len(s.domains) < maxSearchDomains && !slices.Contains(s.domains, domain) {
		s.domains = append(s.domains, domain)
	}
}

// shorter yields the known names with which n begins, the longest first.
func (s *searches) shorter(n *queriedName) iter.Seq[*queriedName] {
	return func(yield func(*queriedName) bool) {
		for end := strings.LastIndexByte(n.text, '.'); end > 0; end = strings.LastIndexByte(n.text[:end], '.') {
			if base := s.names[n.text[:end]]; base != nil && !yield(base) {
				return
			}
		}
	}
}

// wanted returns the name that the program was looking up when it sent the query for n.
func (s *searches) wanted(n *queriedName, at time.Time) *queriedName {
	if n.isSearched() {
		return n
	}
	if n.base != nil && n.base.used.After(at.Add(-searchTime)) {
		return n.base
	}
	// With other search domains, only a query for the bare name shows the search.
	for base := range s.shorter(n) {
		follows := !base.asked.Before(at)
		failedBefore := near(base.asked, at, searchTime) && (!base.exists() || !base.hasAddress)
		if !base.isSearched() && (follows || failedBefore) {
			n.base = base
			return base
		}
	}
	return n
}

func (s *searches) hasSearchDomain(text string) bool {
	return strings.Contains(text, servicesLabel) ||
		slices.ContainsFunc(s.domains, func(domain string) bool { return strings.HasSuffix(text, domain) })
}
