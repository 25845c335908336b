package trace

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/mknetd/internal/policy/kubepod"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// A trace waits as long for a DNS reply as glibc does, and repeats its query meanwhile.
const (
	queries    = 5
	queryPause = time.Second
)

// stillOpen explains a name whose CNAME leads to a name that was denied after the lookup.
const stillOpen = "A new lookup gets NXDOMAIN, as it does if a CNAME leads to a denied name. " +
	"But the address of an earlier lookup stays open until it expires, or you deny this name too"

// destinationOf is endOf, but also takes a domain name from an endpoint. The name needs a
// dot, so that a mistyped endpoint is not sent to DNS servers.
func destinationOf(text string, from end, all []endpoint.Endpoint) (to end, domain string, err error) {
	to, err = endOf(text, endpoint.FamilyOf(from.addr), all)
	name, digits, _ := api.CutPort(text)
	domain, invalid := policy.ParseDomain(name)
	if api.CodeOf(err) != api.NotFound || from.ep == nil || invalid != nil || !strings.Contains(name, ".") || name[0] == '*' {
		return to, "", err
	}
	port, _ := strconv.ParseUint(digits, 10, 16) // endOf has checked it
	return end{port: uint16(port)}, domain, nil
}

// lookUp sets the job's destination to an address of the name. If it finds none, the hop
// does not pass, and says why.
func (t *Tracer) lookUp(ctx context.Context, j *job, name string) (s hop, err error) {
	s = hop{Outcome: api.Passes, Object: "DNS " + name, Why: "no rule lists the name"}
	s.Inspect = "mknetd endpoints " + j.sender.Generation.Short()
	var rules listed.Reply
	var known []datapath.Resolved
	dp := t.View.Datapath()
	if dp != nil {
		if rules, known, err = dp.Listed(j.sender.Address, name); err != nil {
			return s, err
		}
		known = slices.DeleteFunc(known, func(r datapath.Resolved) bool { return r.Addr.Is6() != j.From.Is6() })
		unlisted, _, err := dp.Listed(j.sender.Address, "invalid") // RFC 6761: no rule has this name
		if err != nil {
			return s, err
		}
		j.mayAudit = unlisted.InGroups
	}
	isListed := rules.InGroups || rules.InCluster && !rules.Filtered
	switch rule, known := t.View.Rule(j.sender.Address, policy.Egress, rules.Tier, rules.Rule); {
	case rules.Denied:
		s.Why = "denied by " + j.nameOf(rule, name, netip.Addr{})
	case rules.ByACL:
		s.Why = "the NetworkACL allows only other names"
	case rules.Audited:
		s.Why = "no rule lists the name, but egressDefault is audit"
	case isListed && known && rule.Path != kubepod.LookupPath:
		s.Why = "listed by " + j.nameOf(rule, name, netip.Addr{})
	case isListed:
		s.Why = "no rule denies the name"
	}
	var found []netip.Addr
	switch {
	case !isListed && !rules.Filtered && j.watch == 0 && knowsServers(*j.sender):
		found, err = t.askOwnServers(ctx, *j, name, &s)
		if err != nil || len(found) == 0 {
			return s, err
		}
	case !isListed && !rules.Filtered:
		if found, err = net.DefaultResolver.LookupNetIP(ctx, j.family().network, name+"."); err != nil {
			return s, api.Errorf(api.NotFound, "%q: is no endpoint, and has no %s address: %v", name, j.family(), err)
		}
		s.Why += ", so the host has looked it up"
	case j.watch > 0 && len(known) == 0:
		s.Outcome, s.Why = api.Unknown, s.Why+", the endpoint has no open address for it, and --watch sends no query"
		return s, nil
	case j.watch > 0:
		found, s.Why = []netip.Addr{known[0].Addr}, s.Why+", and resolved earlier"
	default:
		found, err = t.askAsSender(ctx, *j, name, isListed, known, &s)
		if err != nil || len(found) == 0 {
			return s, err
		}
		if _, known, err = dp.Listed(j.sender.Address, name); err != nil {
			return s, err
		}
	}
	// An AAAA record may have a mapped IPv4 address.
	if found = slices.DeleteFunc(found, func(a netip.Addr) bool { return j.From.Is6() && a.Is4In6() }); len(found) == 0 {
		return s, api.Errorf(api.NotFound, "%q: has no IPv6 address that a packet can have", name)
	}
	isService := rules.PodList && strings.Contains(name, serviceZone) // its ClusterIP has a rule of its own
	closed := func(a netip.Addr) bool {
		return !isService && !rules.Private && slices.Contains(known, datapath.Resolved{Addr: a, Private: true})
	}
	stays := func(a netip.Addr) bool { return a.IsLoopback() || a.Unmap().IsUnspecified() }
	metadata := func(a netip.Addr) bool { return isListed && slices.Contains(t.Metadata, a) }
	j.To = found[max(0, slices.IndexFunc(found, func(a netip.Addr) bool { return !closed(a) && !stays(a) && !metadata(a) }))].Unmap()
	j.closedPrivate, j.closedMetadata = closed(j.To), metadata(j.To)
	j.name, j.paired = name, slices.ContainsFunc(known, func(r datapath.Resolved) bool { return r.Addr == j.To })
	if s.Why += ": " + j.To.String(); stays(j.To) {
		s.Outcome, s.Why = api.Dropped, s.Why+", but packets to that address never leave the endpoint. A DNS server may block a name that way"
	}
	return s, nil
}

// nameOf returns the document and path of a rule. For a list it adds the entry that matches the name or the address.
func (j *job) nameOf(rule policy.Rule, name string, peer netip.Addr) string {
	where := rule.Policy.String() + " " + rule.Path
	ofList := rule.Policy == kubepod.ListKey || (rule.Policy == policy.OwnKey && j.sender != nil && j.sender.List != "")
	entry := allowlist.EntryOf(rule, name, peer)
	if !ofList || entry == "" {
		return where
	}
	if allowlist.IsEveryName(entry) && j.sender != nil {
		if l, err := lists.Of(*j.sender); err == nil && l.ActiveMode() == api.ListLearn {
			entry = "while it learns"
		}
	}
	return where + " (" + entry + ")"
}

// describeSNICheck says what a tls rule does after the SYN. A trace sends no ClientHello.
func (j *job) describeSNICheck() string {
	const checked = "; the server name will be checked: "
	switch {
	case j.name == "":
		return checked + fmt.Sprintf("it must be a name that the endpoint has resolved to %s", j.To)
	case j.paired:
		return checked + fmt.Sprintf("%s and %s are a known pair", j.name, j.To)
	}
	return checked + fmt.Sprintf("%s and %s are no known pair, so a hello with that name gets a reset", j.name, j.To)
}

// askAsSender sends a query from the endpoint, so a trace opens only what the endpoint could open
// itself. If no address comes, it makes the hop say why. open has the name's addresses from earlier lookups.
func (t *Tracer) askAsSender(
	ctx context.Context, j job, name string, isListed bool, open []datapath.Resolved, s *hop,
) ([]netip.Addr, error) {
	server := cmp.Or(append(serversOf(*j.sender), t.View.Datapath().NameServer(), j.sender.Gateway)...)
	wanted := j.family()
	query, err := queryFor(name, wanted.record)
	if err != nil {
		return nil, err
	}
	j = j.asking(server, query)
	j.isNewName = len(open) == 0
	reply, err := t.exchange(ctx, j)
	if err != nil {
		return nil, err
	}
	found, why := addressesIn(reply, wanted, "the DNS proxy")
	switch {
	case len(found) > 0 && !isListed:
		s.Why += ", but the DNS proxy answers it, as it does for the CNAME of a listed name"
		return found, nil
	case len(found) > 0:
		return found, nil
	case reply == nil:
		if why, err = t.whyNoReply(ctx, j); err != nil {
			return nil, err
		}
		s.Inspect = "mknetd doctor"
	case reply.Truncated:
		s.Outcome, s.Why = api.Unknown, s.Why+", but the reply is too long for UDP: trace one of its addresses"
		return nil, nil
	case !isListed && reply.RCode == dns.RCodeNameError:
		s.Outcome, s.Why = api.Dropped, s.Why+", so the DNS proxy replies NXDOMAIN"
		return nil, nil
	case reply.RCode == dns.RCodeNameError && len(open) > 0:
		s.Reason = api.StillOpen
		s.Why += ". " + stillOpen
		for _, r := range open {
			found = append(found, r.Addr)
		}
		return found, nil
	case reply.RCode == dns.RCodeNameError && j.sender.Denied != "":
		why += ". If a CNAME leads to a denied name, mknetd flows --traces has that denial"
	}
	s.Outcome, s.Why = api.Dropped, s.Why+map[bool]string{true: ", but", false: ", and"}[isListed]+" a query has opened no address: "+why
	return nil, nil
}

// whyNoReply looks at the resolver, and then follows one more query.
func (t *Tracer) whyNoReply(ctx context.Context, query job) (string, error) {
	if err := t.Resolver(); err != nil {
		return fmt.Sprintf("the DNS proxy does not run (%v)", err), nil
	}
	path, err := t.run(ctx, query)
	if path.Verdict == api.Dropped {
		return fmt.Sprintf("it is dropped on its way to %s: %s", netip.AddrPortFrom(query.To, query.Port), path.Because), err
	}
	return fmt.Sprintf("the DNS proxy runs, but no reply came within %s", queries*queryPause), err
}

const queryID = 0x6d6b

// queryFor returns a query for a name's addresses. With EDNS the reply can have a reason.
func queryFor(text string, record dns.Type) ([]byte, error) {
	name, err := dns.NewName(text + ".")
	if err != nil {
		return nil, err
	}
	edns := dns.Resource{Body: &dns.OPTResource{}}
	if err := edns.Header.SetEDNS0(1232, dns.RCodeSuccess, false); err != nil {
		return nil, err
	}
	query := dns.Message{
		Header:    dns.Header{ID: queryID, RecursionDesired: true},
		Questions: []dns.Question{{Name: name, Type: record, Class: dns.ClassINET}}, Additionals: []dns.Resource{edns},
	}
	return query.Pack()
}

// exchange sends the job's query, and returns the reply, or nil if none comes.
func (t *Tracer) exchange(ctx context.Context, j job) (*dns.Message, error) {
	s, err := t.send(j)
	if err != nil {
		return nil, err
	}
	defer s.close()
	for sent := 1; ; sent++ {
		got := s.receive(ctx, queryPause)
		if reply := new(dns.Message); reply.Unpack(got.data) == nil && reply.Response && reply.ID == queryID {
			return reply, nil
		}
		if got.err != nil || sent == queries || ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		t.announce(j, s)
		if err := s.send(); err != nil {
			return nil, fmt.Errorf("send a query from %s to %s: %w", j.From, j.To, err)
		}
	}
}

var rcodes = map[dns.RCode]string{dns.RCodeServerFailure: "SERVFAIL", dns.RCodeNameError: "NXDOMAIN", dns.RCodeRefused: "REFUSED"}

// addressesIn returns the sorted addresses of a reply, and describes the reply in case it has none.
func addressesIn(reply *dns.Message, f family, server string) (found []netip.Addr, why string) {
	if reply == nil {
		return nil, ""
	}
	why = server + " replies " + cmp.Or(rcodes[reply.RCode], fmt.Sprintf("with code %d", reply.RCode))
	if reply.RCode == dns.RCodeSuccess {
		why = fmt.Sprintf("%s replies without an %s address", server, f)
	}
	for _, r := range reply.Answers {
		if a, is := r.Body.(*dns.AResource); is && f == ipv4 {
			found = append(found, netip.AddrFrom4(a.A))
		}
		if a, is := r.Body.(*dns.AAAAResource); is && f == ipv6 {
			found = append(found, netip.AddrFrom16(a.AAAA))
		}
	}
	const extendedError = 15 // RFC 8914: a code of two bytes, then text
	for _, r := range reply.Additionals {
		if opt, is := r.Body.(*dns.OPTResource); is {
			for _, o := range opt.Options {
				if o.Code == extendedError && len(o.Data) > 2 {
					why += fmt.Sprintf(" (%q)", o.Data[2:])
				}
			}
		}
	}
	slices.SortFunc(found, netip.Addr.Compare)
	return found, why
}
