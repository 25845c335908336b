package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/optional/containers/wanted"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// lesson compares the flows of all containers with the lists of their networks.
type lesson struct {
	log      *flowlog.Log
	mode     string                         // networks in another mode take no entry
	networks map[string]wanted.NamedNetwork // by the Network of their endpoints
	subnets  []links.Range                  // of all containers
	host     []netip.Addr
	running  []wanted.Member
	warnings map[string][]string // by network
}

// recorded is a container, which may have ended.
type recorded struct {
	links   []flowlog.Link
	members []wanted.Member // none if it has ended
}

// oneOff matches the name that `compose run` gives a container. Such a container never starts again.
var oneOff = lazyre.New(`[-_]run[-_][0-9a-f]{12}$`)

// isOver is false for a container that runs, or is only stopped.
func (c recorded) isOver(ctx context.Context, ofDocker bool) bool {
	link := c.links[0]
	return len(c.members) == 0 && (oneOff.MatchString(link.Name) || containerDir(ctx, link.Container, ofDocker) == "")
}

// lacking returns the entries that a network which learns or audits must get. An entry that opens less on another
// such network is left to that one.
func (s *Server) lacking(ctx context.Context, n wanted.NamedNetwork) (suggest.Lacking, error) {
	l := lesson{
		mode: wanted.ModeOf(n.Options), networks: map[string]wanted.NamedNetwork{},
		warnings: map[string][]string{},
	}
	l.subnets = s.containerSubnets()
	l.host, _ = links.HostAddresses() // without them, only the advice about localhost is missing
	for _, other := range s.networks(ctx, "") {
		l.networks[other.Attached], _ = s.store.WithList(other)
		l.host = append(l.host, other.Gateways...)
	}
	var err error
	l.log, err = s.flows.Log()
	if err != nil {
		return suggest.Lacking{}, err
	}
	l.running = s.members.Members()
	users, err := l.users(ctx)
	return l.place(n.Attached, users), err
}

func (l *lesson) users(ctx context.Context) (users []*wanted.User, _ error) {
	all, err := l.log.Links()
	if err != nil {
		return nil, err
	}
	byID := map[string]recorded{}
	for _, link := range all {
		c := byID[link.Container]
		c.links = append(c.links, link)
		byID[link.Container] = c
	}
	for _, m := range l.running {
		id := cmp.Or(m.LateID, m.ContainerID)
		if c, found := byID[id]; found {
			c.members = append(c.members, m)
			byID[id] = c
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		u, err := l.user(ctx, byID[id])
		if err != nil {
			return nil, err
		}
		if u != nil {
			users = append(users, u)
		}
	}
	return users, nil
}

// networksOf returns the present networks of a container, or all that it had if it has ended.
func (l *lesson) networksOf(c recorded) (all []wanted.NamedNetwork) {
	for _, link := range c.links {
		n, exists := l.networks[link.Network]
		has := len(c.members) == 0 || slices.ContainsFunc(c.members,
			func(m wanted.Member) bool { return m.Network == link.Network })
		if exists && has {
			all = append(all, n)
		}
	}
	slices.SortFunc(all, func(a, b wanted.NamedNetwork) int { return cmp.Compare(b.Name, a.Name) }) // this decides ties
	return slices.CompactFunc(all, func(a, b wanted.NamedNetwork) bool { return a.Key == b.Key })
}

// user returns nil for a container that has no part in the learning.
func (l *lesson) user(ctx context.Context, c recorded) (*wanted.User, error) {
	u := &wanted.User{Name: c.links[0].Name, Needs: map[allowlist.Need][]string{}}
	u.Passive = !slices.ContainsFunc(c.members, func(m wanted.Member) bool { return m.MayPublish() })
	networks := l.networksOf(c)
	if len(networks) == 0 {
		return nil, nil
	}
	u.Ended = c.isOver(ctx, wanted.IsDockerKey(networks[0].Key))
	sum := lists.List{Part: lists.Part{Mode: l.mode}}
	for _, n := range networks {
		list, _ := n.List()
		sum.Entries = sum.Entries.Plus(list.Held())
	}
	u.Held = allowlist.Joined(sum.Entries.Rules)
	takesPart := !u.Ended
	for _, n := range networks {
		if wanted.ModeOf(n.Options) != l.mode {
			continue
		}
		u.Networks = append(u.Networks, n.Attached)
		learner := suggest.Learner{List: sum, Host: l.host, Refuse: l.refuse}
		for _, link := range c.links { // any of them may have the default route
			err := l.log.OfEndpoint(ctx, link.ID, n.Since, func(batch []api.Flow) {
				takesPart = takesPart || len(batch) > 0
				u.Passive = u.Passive && !slices.ContainsFunc(batch, beginsConnection)
				learner.Add(batch)
			})
			if err != nil {
				return nil, err
			}
		}
		needs, warnings := learner.Needs()
		for _, need := range suggest.WithoutIdleLookups(needs) {
			u.Needs[need] = append(u.Needs[need], n.Attached)
		}
		l.warnings[n.Attached] = append(l.warnings[n.Attached], warnings...)
	}
	if !takesPart || len(u.Networks) == 0 {
		return nil, nil
	}
	return u, nil
}

func beginsConnection(f api.Flow) bool {
	return f.Direction == policy.Egress.String() && f.Protocol != api.FlowDNS && !f.Peer.IsMulticast()
}

func (l *lesson) refuse(need allowlist.Need) error {
	if slices.ContainsFunc(l.subnets, func(r links.Range) bool { return r.Prefix.Overlaps(need.Peer.CIDR) }) {
		return errors.New("another container may get this address later. " + l.waysTo(need))
	}
	return nodepolicy.RefuseHost([]policy.GroupEgress{need.Rule()}, l.host...)
}

// waysTo says how a confined container reaches the container behind a need. A flow record has the address after DNAT,
// so the call may have gone to a published port at the host's address.
func (l *lesson) waysTo(need allowlist.Need) string {
	const byName = "Connect both to one network, if they share none, and call it by its name"
	isPeer := func(a *api.IPAMResult) bool { return need.Peer.CIDR.Contains(a.Address.Addr()) }
	i := slices.IndexFunc(l.running, func(m wanted.Member) bool { return slices.ContainsFunc(m.Addresses(), isPeer) })
	if i < 0 || need.Protocol == policy.UDP { // localhost:PORT has only TCP
		return byName
	}
	var entries []string
	for _, p := range l.running[i].Ports {
		atLocalhost := p.HostIP == "" || p.Address() == netip.IPv4Unspecified()
		if p.Protocol == "tcp" && p.ContainerPort == need.Port && atLocalhost {
			entries = append(entries, allowlist.Localhost(p.HostPort).Entry())
		}
	}
	if len(entries) == 0 {
		return byName
	}
	return byName + ". To call its published port at the host's address, allow " + strings.Join(entries, " or ")
}

// place returns the entries for one network.
func (l *lesson) place(network string, users []*wanted.User) suggest.Lacking {
	placed := map[allowlist.Need]wanted.Placement{}
	for _, u := range users {
		for need, candidates := range u.Needs {
			if _, isPlaced := placed[need]; !isPlaced && slices.Contains(candidates, network) {
				placed[need] = wanted.Place(need, users)
			}
		}
	}
	var needs []allowlist.Need
	warnings := l.warnings[network]
	for need, p := range placed {
		if slices.Contains(p.Networks, network) {
			needs = append(needs, need)
			continue
		}
		for _, other := range p.Networks {
			if len(namesIn(network, inNetwork(other, p.Users))) > 0 {
				warnings = append(warnings, fmt.Sprintf("%s goes to the network %s, where fewer containers gain it",
					need.Entry(), l.networks[other].Name))
			}
		}
	}
	needs = suggest.WithoutIdleLookups(needs)
	found := suggest.LackingOf(needs, warnings, l.mode)
	for _, need := range needs {
		note := "used by " + namesIn(network, placed[need].Users)
		if gainers := namesIn(network, placed[need].Gainers); gainers != "" {
			note += "; also opens for " + gainers
		}
		found.Uses = append(found.Uses, api.ListEntry{Entry: need.Entry(), Note: note})
	}
	slices.SortFunc(found.Uses, func(a, b api.ListEntry) int { return cmp.Compare(a.Entry, b.Entry) })
	return found
}

func inNetwork(network string, all []*wanted.User) []*wanted.User {
	return slices.DeleteFunc(slices.Clone(all), func(u *wanted.User) bool { return !slices.Contains(u.Networks, network) })
}

// namesIn names the first few of these containers that are in a network.
func namesIn(network string, all []*wanted.User) string {
	const most = 8
	var names []string
	for _, u := range inNetwork(network, all) {
		names = append(names, u.Name)
	}
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) > most {
		names = append(names[:most], fmt.Sprint(len(names)-most, " more"))
	}
	return strings.Join(names, ", ")
}
