package cluster

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"runtime/debug"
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
}

// savedAddresses has groups as keys, one per line, because many addresses have the same
// groups.
type savedAddresses map[string][]netip.Addr

func (p *Policies) pods() savedPods {
	s := savedPods{map[string][]policy.Rules{}, map[string][]string{}, p.dnsPod}
	for m := range p.local {
		s.Rules[m.local], s.Groups[m.local] = m.rules, m.groups
	}
	return s
}

// others returns the values for addressesFile. IPv6 is a second one, because a release without
// IPv6 would panic at such an address. It reads only the first.
func (p *Policies) others() []savedAddresses {
	four, six := savedAddresses{}, savedAddresses{}
	for a, at := range p.addresses {
		s := four
		if a.Is6() {
			s = six
		}
		if groups := strings.Join(at.groups, "\n"); groups != "" {
			s[groups] = append(s[groups], a)
		}
	}
	if len(six) == 0 {
		return []savedAddresses{four}
	}
	return []savedAddresses{four, six}
}

func (p *Policies) restore(pods savedPods, others ...savedAddresses) {
	p.setDNSPod(pods.DNSPod)
	for uid, rules := range pods.Rules {
		p.restored[uid] = true
		p.report(p.to.SetPod(uid, append([]policy.Rules{}, rules...), pods.Groups[uid]))
	}
	for _, family := range others {
		for text, addresses := range family {
			groups := strings.Split(text, "\n")
			for _, a := range addresses {
				p.addresses[a] = &address{groups: groups}
				p.report(p.to.SetGroups(a, groups))
			}
		}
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
		p.judge(m)
	}
	for uid := range gone {
		p.report(p.to.SetPod(uid, nil, nil))
	}
}

// Enforce activates the cluster's policies. At first it uses the stored ones. Call it
// before Start, and before pods can send packets.
func (n *Node) Enforce(to Enforcer) error {
	var pods savedPods
	var four, six savedAddresses
	err := errors.Join(n.read(podsFile, &pods), n.read(addressesFile, &four, &six))
	n.policies = NewPolicies(n.cfg.Node, to, n.log)
	n.policies.restore(pods, four, six)
	return err
}

// PoliciesListed returns true once the API server's policies have replaced the stored ones.
func (n *Node) PoliciesListed() bool {
	n.policyMu.Lock()
	defer n.policyMu.Unlock()
	return n.policies.restored == nil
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

func save[T any](n *Node, file string, state ...T) {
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
}

// savePodsLocked does nothing during the first list, because some pods still have
// restored rules.
func (n *Node) savePodsLocked() {
	if n.policies.changedPods && n.policies.restored == nil {
		n.policies.changedPods = false
		save(n, podsFile, n.policies.pods())
	}
}

// rememberPolicies stores policies until ctx ends. Call it when all pods are known.
func (n *Node) rememberPolicies(ctx context.Context) {
	n.policyMu.Lock()
	defer n.policyMu.Unlock()
	n.policies.together(n.policies.refresh)
	n.work.Go(func() { n.sendEvents(ctx) })
	n.savePodsLocked()
	debug.FreeOSMemory() // the first lists took more than mknetd needs from now on
	for {
		if n.policies.changedOthers {
			n.policies.changedOthers = false
			save(n, addressesFile, n.policies.others()...)
		}
		if ctx.Err() != nil {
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
