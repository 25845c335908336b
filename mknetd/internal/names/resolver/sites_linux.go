package resolver

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/internal/linux/fdpass"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/mknetd/internal/names/forwarder"
	"mknet/mknetd/internal/names/targets"
	"mknet/spec/allowlist"
)

const (
	// sitePatience is the wait for an answer, before a name is left to the company's proxy. It lets the forwarder
	// try a second server, and notice that all are down.
	sitePatience = 2 * time.Second
	// leastSiteTTL and mostSiteTTL limit the time for which the relay keeps a site.
	leastSiteTTL, mostSiteTTL = 2 * time.Second, 30 * time.Second
)

// sites looks up the targets of requests to the company's proxy, for package targets.
type sites struct {
	*Settings
	forwarder *forwarder.Forwarder
	privacy   *privacy
	hosts     *allowlist.Hosts // a proxy on this host reads them too
}

// serve answers until ctx ends.
func (s sites) serve(ctx context.Context, requests *net.UnixConn) {
	var lookups sync.WaitGroup
	defer lookups.Wait()
	context.AfterFunc(ctx, func() { _ = requests.Close() }) // the next worker reads on
	text := make([]byte, 256)
	for ctx.Err() == nil {
		n, files, _, err := fdpass.Receive(requests, text, 1, "lookup")
		if err != nil || len(files) != 1 {
			_ = fdpass.CloseAll(files) // the sender sees the end
			continue
		}
		host := string(text[:n])
		lookups.Go(func() { s.answer(files[0], host) })
	}
}

// siteLookup sums up the replies about one host.
type siteLookup struct {
	forwarder.Answer
	results []forwarder.Result
	late    bool
}

// answer replies when both queries have ended, and also after sitePatience if they have not.
func (s sites) answer(to *os.File, host string) {
	defer to.Close()
	var sum siteLookup
	reply := func() { _ = json.NewEncoder(to).Encode(s.describe(host, sum)) } // the relay may have ended
	defer reply()
	if address, err := netip.ParseAddr(host); err == nil {
		sum.Addresses = []netip.Addr{address}
		return
	}
	if address := s.hosts.Address(host); address.IsValid() {
		sum.Addresses = []netip.Addr{address}
	}
	kinds := []dns.Type{dns.TypeA, dns.TypeAAAA}
	parts := make(chan siteLookup, len(kinds))
	for _, kind := range kinds {
		go func() { // it ends after forwarder.QueryTime
			a, result := s.forwarder.LookUp(host, kind)
			parts <- siteLookup{Answer: a, results: []forwarder.Result{result}}
		}()
	}
	for patience := time.After(sitePatience); len(sum.results) < len(kinds); {
		select {
		case part := <-parts:
			sum.Addresses = append(sum.Addresses, part.Addresses...)
			sum.Aliases = append(sum.Aliases, part.Aliases...)
			sum.TTL = max(sum.TTL, part.TTL)
			sum.results = append(sum.results, part.results...)
		case <-patience:
			sum.late = true
			reply()
		}
	}
}

func (s sites) describe(host string, l siteLookup) targets.Site {
	site := targets.Site{
		Aliases: slices.Compact(slices.Sorted(slices.Values(l.Aliases))),
		TTL:     min(max(l.TTL, leastSiteTTL), mostSiteTTL),
		Late:    l.late,
	}
	for _, a := range l.Addresses {
		flags, err := s.flagsOf(a)
		if err != nil {
			return targets.Site{Failure: err.Error()}
		}
		site.Addresses = append(site.Addresses, listed.Address{Addr: a, Flags: flags})
	}
	// A flow record has the last address, and learning must know if a rule needs /private.
	slices.SortStableFunc(site.Addresses, func(a, b listed.Address) int { return int(a.Flags) - int(b.Flags) })
	if slices.Contains(l.results, forwarder.Invalid) {
		return targets.Site{Failure: "the name or the DNS server's reply is damaged"}
	}
	if len(site.Addresses) > 0 {
		return site
	}
	isSilent := l.late && s.forwarder.Silent() != nil
	isRefusing := !l.late && slices.Contains(l.results, forwarder.Unanswered)
	if (isSilent || isRefusing) && len(s.forwarder.WereUp()) > 0 {
		return targets.Site{Failure: "the host's DNS servers are down"}
	}
	site.Unanswered = !slices.Equal(l.results, []forwarder.Result{forwarder.Answered, forwarder.Answered})
	site.Addresses = []listed.Address{{}}
	if !strings.Contains(host, ".") { // the proxy adds its own domain
		site.Addresses[0].Flags = listed.Private
	}
	return site
}

// flagsOf closes the host and its endpoints, because the firewall and their own policies would see only the proxy.
func (s sites) flagsOf(a netip.Addr) (uint32, error) {
	isOfNode, err := s.privacy.isOfNode(a)
	if isOfNode || s.neverOpens(a) || within(s.Pools, a) || a.IsLinkLocalUnicast() {
		return listed.Closed | listed.Private, err
	}
	if private, failed := s.privacy.isPrivate(a); private || failed != nil {
		return listed.Private, failed
	}
	return 0, err
}
