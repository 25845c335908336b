package cluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"mknet/spec/policy"
	"mknet/spec/privdir"
)

// Active policies are stored, so that pods keep their rules from a restart until the
// API server answers. Those of this node's pods are stored with each change, before the
// pod's ADD ends. The addresses of all other pods are too many for that.
const (
	podsFile      = "pods"
	addressesFile = "addresses"
	listPrefix    = "rules-" // of the files of long rule lists
	longKeyBytes  = 1024     // see others
	maxPolicies   = 1 << 28
	// The other addresses are stored at most once a second. Large clusters wait longer:
	// this time for each address, for example 30 s for 30,000.
	savePause = time.Millisecond
)

// savedPods has UIDs of this node's pods as keys.
type savedPods struct {
	Rules  map[string][]policy.Rules
	Groups map[string][]string
	DNSPod netip.Addr
	// Lists names the file with the List of an element of Rules, by its index. Releases before 0.5
	// see an empty list there, which allows nothing.
	Lists map[string]map[int]string

	files map[string][]policy.Rule // their content
}

// savedAddresses has groups as keys, one per line, because many addresses have the same
// groups.
type savedAddresses map[string][]netip.Addr

func (p *Policies) pods() savedPods {
	s := savedPods{map[string][]policy.Rules{}, map[string][]string{}, p.dnsPod, map[string]map[int]string{}, map[string][]policy.Rule{}}
	for m := range p.local {
		rules, files := slices.Clone(m.rules), map[int]string{}
		for i, r := range rules {
			for _, l := range m.tenant.lists {
				if l != nil && l.file != "" && l.rules.Tier == r.Tier && l.rules.Direction == r.Direction {
					rules[i].List, files[i], s.files[l.file] = nil, l.file, r.List
				}
			}
		}
		s.Rules[m.local], s.Groups[m.local], s.Lists[m.local] = rules, m.groups, files
	}
	return s
}

// others returns the values for addressesFile. IPv6 is a second one, because a release without
// IPv6 would panic at such an address. It reads only the first.
//
// Tenants can give each address a long key of its own. Their groups then go into a third value, with
// one group in a key. Releases before 0.5 skip it, and so allow less.
func (p *Policies) others() []savedAddresses {
	four, six, byGroup := savedAddresses{}, savedAddresses{}, savedAddresses{}
	for a, at := range p.addresses {
		s := four
		if a.Is6() {
			s = six
		}
		var key []string
		length := 0
		for _, g := range at.groups {
			if length += len(g); length > longKeyBytes && (byGroup[g] != nil || p.onlyAllows(g)) {
				byGroup[g] = append(byGroup[g], a)
			} else {
				key = append(key, g)
			}
		}
		if groups := strings.Join(key, "\n"); groups != "" {
			s[groups] = append(s[groups], a)
		}
	}
	return []savedAddresses{four, six, byGroup}
}

// onlyAllows returns true for the group of a selector that no ClusterNetworkPolicy uses.
func (p *Policies) onlyAllows(name string) bool {
	unnumbered := name[:max(0, strings.LastIndex(name, "="))] // see port.numbered
	g := cmp.Or(p.groups[name], p.groups[unnumbered], &group{})
	return strings.HasPrefix(name, "{") && g.users[""] == 0
}

func (p *Policies) restore(pods savedPods, others ...savedAddresses) {
	p.setDNSPod(pods.DNSPod)
	for uid, rules := range pods.Rules {
		p.restored[uid] = true
		rules = append([]policy.Rules{}, rules...)
		for i := range rules {
			if file := pods.Lists[uid][i]; file != "" {
				rules[i].List = pods.files[file]
			}
		}
		p.report(p.to.SetPod(uid, rules, pods.Groups[uid]))
	}
	all := map[netip.Addr][]string{}
	for _, value := range others {
		for text, addresses := range value {
			groups := strings.Split(text, "\n")
			for _, a := range addresses {
				all[a] = append(all[a], groups...)
			}
		}
	}
	for a, groups := range all {
		p.addresses[a] = &address{groups: sorted(groups)}
		p.report(p.to.SetGroups(a, p.addresses[a].groups))
	}
}

// refresh replaces the restored policies by the current ones. Call it when all pods are
// known.
func (p *Policies) refresh() {
	for a := range p.addresses {
		p.settle(a)
	}
	gone := p.restored
	p.restored = nil
	p.findDNSPod()
	for m := range p.local {
		delete(gone, m.local)
		p.relist(m)
	}
	for uid := range gone {
		p.report(p.to.SetPod(uid, nil, nil))
	}
}

// Enforce activates the cluster's policies. At first it uses the stored ones. Call it
// before Start, and before pods can send packets.
func (n *Node) Enforce(to Enforcer) error {
	var pods savedPods
	var four, six, byGroup savedAddresses
	err := errors.Join(n.readPods(&pods), n.read(addressesFile, &four, &six, &byGroup))
	if n.Endpoints != nil {
		pods.closeLost(n.Endpoints.Listed())
	}
	n.policies = NewPolicies(n.cfg.Node, to, n.log)
	n.policies.restore(pods, four, six, byGroup)
	return err
}

// PoliciesListed returns true once the API server's policies have replaced the stored ones.
func (n *Node) PoliciesListed() bool {
	n.policyMu.Lock()
	defer n.policyMu.Unlock()
	return n.policies.restored == nil
}

// readPods reads podsFile and the lists that it names.
func (n *Node) readPods(pods *savedPods) error {
	names, err := n.dir.Names()
	n.listFiles = map[string]bool{}
	for _, name := range names {
		if strings.HasPrefix(name, listPrefix) {
			n.listFiles[name] = true
		}
	}
	err = errors.Join(err, n.read(podsFile, pods))
	pods.files = map[string][]policy.Rule{}
	for _, files := range pods.Lists {
		for _, file := range files {
			if list, known := pods.files[file]; !known {
				if err = cmp.Or(err, n.read(file, &list)); err == nil && list == nil {
					err = fmt.Errorf("remembered policies: %s: %w", file, fs.ErrNotExist)
				}
				pods.files[file] = list
			}
		}
	}
	return err
}

// read reads the values of a file. All but the first may be missing.
func (n *Node) read(file string, into ...any) error {
	text, err := n.dir.Read(file, maxPolicies)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	rest := bytes.NewReader(text)
	for i, values := 0, gob.NewDecoder(rest); err == nil && i < len(into) && (i == 0 || rest.Len() > 0); i++ {
		err = values.Decode(into[i])
	}
	if err != nil {
		return fmt.Errorf("remembered policies: %s: %w", file, err)
	}
	return nil
}

func save[T any](n *Node, file string, state ...T) (saved bool) {
	var text bytes.Buffer
	var err error
	values := gob.NewEncoder(&text)
	for _, value := range state {
		err = errors.Join(err, values.Encode(value))
	}
	if err == nil {
		err = n.dir.Publish(file, text.Bytes(), privdir.Synced)
	}
	if err != nil {
		n.log.Error("cannot store the policies: a restart will need the API server", "err", err)
	}
	return err == nil
}

// savePodsLocked does nothing during the first list, because some pods still have
// restored rules.
func (n *Node) savePodsLocked() {
	if !n.policies.changedPods || n.policies.restored != nil {
		return
	}
	n.policies.changedPods = false
	pods := n.policies.pods()
	for file, list := range pods.files {
		n.listFiles[file] = n.listFiles[file] || save(n, file, list)
	}
	if save(n, podsFile, pods) {
		maps.DeleteFunc(n.listFiles, func(file string, _ bool) bool { return pods.files[file] == nil && n.dir.Remove(file) == nil })
	}
}

// rememberPolicies stores policies until ctx ends. Call it when all pods are known.
func (n *Node) rememberPolicies(ctx context.Context) {
	n.policyMu.Lock()
	defer n.policyMu.Unlock()
	n.policies.together(n.policies.refresh)
	n.work.Go(func() { n.sendEvents(ctx) })
	if n.Endpoints != nil {
		n.work.Go(func() { n.followAllowLists(ctx) })
	}
	n.savePodsLocked()
	n.wakeIfBehindLocked()
	debug.FreeOSMemory() // the first lists took more than mknetd needs from now on
	for {
		if n.policies.changedOthers {
			n.policies.changedOthers = false
			others := n.policies.others()
			n.policyMu.Unlock() // new pods need not wait for this file
			save(n, addressesFile, others...)
			n.policyMu.Lock()
		}
		if ctx.Err() != nil && !n.policies.changedOthers {
			return
		}
		pause := max(time.Second, time.Duration(len(n.policies.addresses))*savePause)
		n.policyMu.Unlock()
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
		n.policyMu.Lock()
	}
}
