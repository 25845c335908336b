// Package allowlist reads the short form of egress rules, such as "example.org, example.net:80,443".
// Every command and every integration that takes such a list uses this package, so all take the same.
//
// A runtime needs only [Parse], [Set.Words] and [Entry]. The other names are for mknet's programs, and may change.
package allowlist

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/internal/text/textfile"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Options say where a list is used.
type Options struct {
	Private bool // all names may have private addresses
	Deny    bool // all entries are denials
	Host    bool // the caller can open List.HostPorts
	Running bool // the list changes a running endpoint, so even a bare localhost is an error
	Idle    bool // entries that open nothing are ordinary rules, because the caller does not allow them
	// Stored is for a list that an engine or a cluster stores, and on which sandboxes depend. An entry
	// that opens nothing only gets a warning. So does a doubtful one, but it and the rest of its line stay closed.
	// The caller checks the limits of a policy.
	Stored     bool
	MaxEntries int // 0: far more than a policy holds

	Cluster *Cluster // only for the list of a pod
}

// List is the meaning of some entries.
type List struct {
	Set
	Cleaned    bool              // the text has bullets, quotes or other marks, so its writer should check the result
	Warnings   []string          // entries that may not mean what their writer thinks
	OtherSites string            // one warning for all entries that open sites which they do not name
	Size       int               // entries; each port counts
	Spellings  map[string]string // how the list names a Service, by its full name and by each ClusterIP

	ClusterIPs map[string][]netip.Addr // that the rules open, by the full name of their Service

	hasClusterIP bool
}

const (
	// maxEntries only bounds the work for a huge text. Each port counts.
	maxEntries = 32768
	// maxHostPorts is low, because each port takes a socket for each family.
	maxHostPorts = 256
	maxWarnings  = 5
)

// Parse reads texts whose entries are separated by commas, spaces or lines. It skips comments and bullets.
// One faulty entry fails the whole list, and so does text that may be no entry, such as prose.
func Parse(o Options, texts ...string) (List, error) {
	for _, text := range texts {
		if len(text) > textfile.MaxBytes {
			return List{}, fmt.Errorf("a list has at most %d bytes", textfile.MaxBytes)
		}
		if err := textfile.CheckEncoding([]byte(text)); err != nil {
			return List{}, err
		}
	}
	items, cleaned, err := scan(texts, cmp.Or(o.MaxEntries, maxEntries))
	if err != nil {
		return List{}, err
	}
	l, err := read(o, items)
	l.Cleaned = cleaned
	if err == nil {
		err = CheckHostPorts(l.HostPorts)
	}
	if err == nil && !o.Stored {
		err = checkLimits(l.Rules)
	}
	if err != nil {
		return List{}, err
	}
	return l, nil
}

func read(o Options, items []item) (List, error) {
	var l List
	var leftOut []string
	closedLine := 0
	for _, it := range items {
		e, err := parseEntry(it.words[0], it.words[1:])
		e.denies = e.denies || o.Deny
		if errors.Is(it.doubt, errColumn) && (o.Stored || o.Cluster != nil) { // there bare words are usual
			it.doubt = nil
		}
		doubt := cmp.Or(it.doubt, e.doubt)
		if o.Stored && (errors.Is(doubt, errQuote) || e.denies) && doubt != nil { // closing the line would change its rights
			leftOut = append(leftOut, it.explain(doubt).Error())
			doubt = nil
			if !e.denies {
				doubt = e.doubt // a quote does not turn a symbol into a name
			}
		}
		if errors.Is(doubt, errProse) && o.Cluster != nil {
			doubt = o.Cluster.doubtOfWord(e)
		}
		switch {
		case err != nil:
			err = cmp.Or(foreignCause(it.words[0]), e.doubt, err)
		case it.line == closedLine && !e.denies:
		case doubt == nil:
			err = l.add(o, it, e)
		case o.Stored:
			closedLine = it.line
			leftOut = append(leftOut, "the rest of a line is left out, from "+it.explain(doubt).Error())
		default:
			err = doubt
		}
		if err != nil {
			return List{}, it.explain(err)
		}
		if o.Cluster != nil && len(l.Rules) > MaxClusterRules {
			return List{}, ErrTooManyServices
		}
	}
	l.Warnings = fewWarnings(append(leftOut, l.Warnings...))
	l.OtherSites = otherSites(o.Cluster.withoutServices(l.Rules))
	return l, nil
}

// add adds an entry, or the two for which a name with a leading dot stands.
func (l *List) add(o Options, it item, e entry) error {
	if err := l.addOne(o, it, e); err != nil || !e.andBelow {
		return err
	}
	e.peer.Domain = strings.TrimPrefix(e.peer.Domain, "*.")
	if e.isHost() && !e.denies { // only its own entry opens a port of the host
		return nil
	}
	return l.addOne(o, it, e)
}

func (l *List) addOne(o Options, it item, e entry) error {
	l.Size += len(e.services)
	if e.denies {
		l.Denials = append(l.Denials, e.denials()...)
		if o.Cluster != nil {
			l.denyInCluster(o.Cluster, e)
		}
		return nil
	}
	if e.isLoneLabel() && e.andBelow {
		l.warn(".%s opens every name of that top-level domain", e.peer.Domain)
	} else if e.isLoneLabel() && o.Cluster == nil {
		l.warn("%s is taken as a whole domain name: it gets no search domain, and stands for no set of sites",
			e.peer.Domain)
	} else if e.warning != "" {
		l.Warnings = append(l.Warnings, e.warning)
	}
	e.peer.Private = e.peer.Domain != "" && (o.Private || e.peer.Private)
	if o.Cluster != nil {
		replaced := l.addInCluster(o.Cluster, e)
		if replaced {
			return nil
		}
	}
	var idle error
	for _, s := range e.services {
		if o.Host && e.isHostPort(s) {
			if err := l.openHost(s.ports); err != nil {
				return err
			}
			continue
		}
		if idle == nil && !o.Idle {
			idle = e.whyIdle(s)
		}
		if idle == nil || o.Stored { // a stored list keeps its policy
			l.addRules(e.peer, withChecks(e.peer, s)...)
		}
	}
	// Many published lists have a bare localhost, and a new sandbox does reach its own.
	customary := e.isLoopbackName() && e.defaultPort && o.Host && !o.Running
	if idle != nil && (o.Stored || customary) {
		l.Warnings = append(l.Warnings, it.explain(idle).Error())
		return nil
	}
	return idle
}

func (l *List) addRules(to policy.Peer, services ...service) {
	for _, s := range services {
		l.Rules = append(l.Rules, s.rule(to))
	}
}

func (l *List) warn(format string, args ...any) {
	l.Warnings = append(l.Warnings, fmt.Sprintf(format, args...))
}

// openHost adds to HostPorts.
func (l *List) openHost(ports policy.PortRange) error {
	for port := int(ports.From); port <= int(ports.To); port++ {
		if at, found := slices.BinarySearch(l.HostPorts, uint16(port)); !found {
			l.HostPorts = slices.Insert(l.HostPorts, at, uint16(port))
		}
		if len(l.HostPorts) > maxEntries {
			return CheckHostPorts(l.HostPorts)
		}
	}
	return nil
}

// CheckHostPorts returns an error if one command or option names too many ports of the host.
func CheckHostPorts(ports []uint16) error {
	if len(ports) > maxHostPorts {
		return fmt.Errorf("at most %d ports of the host can be opened", maxHostPorts)
	}
	return nil
}

// checkLimits names the limit here, because mknetd would refuse a very long list for the size of its request.
func checkLimits(rules []policy.GroupEgress) error {
	spec := policy.SecurityGroupSpec{}.Allowing(rules...)
	if over := policy.Own(spec).Rules(policy.Egress).Over(); over != nil {
		return fmt.Errorf("the list is too long: it %s", strings.Join(over, "; it "))
	}
	text, err := json.Marshal(spec)
	if len(text) > endpoint.MaxPolicyBytes {
		return fmt.Errorf("the list is too long: its policy has %d bytes, at most %d fit", len(text), endpoint.MaxPolicyBytes)
	}
	return err
}

// fewWarnings keeps the first different ones, and counts the others.
func fewWarnings(all []string) (few []string) {
	seen := map[string]bool{}
	for _, warning := range all {
		if !seen[warning] && len(few) < maxWarnings {
			few = append(few, warning)
		}
		seen[warning] = true
	}
	if len(seen) > len(few) {
		few = append(few, fmt.Sprintf("and %d more warnings about the list", len(seen)-len(few)))
	}
	return few
}
