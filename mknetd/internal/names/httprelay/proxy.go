package httprelay

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"

	"mknet/internal/linux/confined"
	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/mknetd/internal/names/targets"
)

// policyInterval is the time after which a change of the policy ends a connection. The kernel knows only the proxy.
const policyInterval = 500 * time.Millisecond

// tunnel says what a CONNECT may carry.
type tunnel int

const (
	noTunnel tunnel = iota
	ofAnyBytes
	ofTLS
	ofRequests
)

var (
	usualPorts = map[string]string{"http": "80", "ws": "80", "https": "443", "wss": "443", "ftp": "21"}
	// noSite matches names that a proxy takes for itself, or for an address, as 0x7f.1 and 2130706433.
	noSite = lazyre.New(`(^|\.)(localhost|\d*|0x[\da-f]*)$`)
)

// The descriptors that a worker inherits behind its packet socket.
const (
	fdStub = confined.FirstDescriptor + 1 + iota
	fdLookups
)

// company has what all connections to the company's proxy share.
type company struct {
	entries []string // the key proxy
	secret  learned.Secret
	stub    *ebpf.Program
	sites   *targets.Cache
}

// openCompany needs root, because the eBPF library probes the kernel at the first use of a call.
func openCompany(o orders) (*company, error) {
	stub, err := ebpf.NewProgramFromFD(fdStub)
	socket, failed := targets.Socket(os.NewFile(fdLookups, "lookups"))
	if err := errors.Join(err, failed); err != nil {
		return nil, err
	}
	_, _ = listed.Ask(stub, new(learned.Name), 0) // only for the probe
	return &company{o.Proxies, o.Secret, stub, targets.NewCache(socket)}, nil
}

func (c *company) connect(f flow) *proxy {
	client := f.client.Addr()
	return &proxy{port: f.server.Port(), all: c.entries, Finder: targets.Finder{
		Rules: func(text string) (listed.Reply, error) {
			name := c.secret.Name(client, text)
			return listed.Ask(c.stub, &name, 0)
		},
		LookUp: func(host string) (targets.Site, error) { return c.sites.LookUp(client, host) },
	}}
}

// proxy is the state of a connection to the company's proxy.
type proxy struct {
	targets.Finder
	port     uint16
	all      []string                       // the key proxy
	target   atomic.Pointer[targets.Target] // the latest allowed one
	inTunnel bool                           // further requests are for that target
}

// isWithProxy reports whether the proxy itself will read the next request.
func (c *connection) isWithProxy() bool { return c.proxy != nil && !c.proxy.inTunnel }

// targetOf returns the question about a request, or false unless every proxy reads its target in the same way.
func (p *proxy) targetOf(r *request) (listed.Request, bool) {
	if r.fault != 0 {
		return listed.Request{}, false
	}
	hasForm := r.URL.IsAbs() && !strings.EqualFold(r.Method, http.MethodConnect)
	if r.Method == http.MethodConnect {
		hasForm = r.RequestURI == r.URL.Host && r.ContentLength == 0 && !r.upgrades
	}
	digits := cmp.Or(r.URL.Port(), usualPorts[r.URL.Scheme])
	port, err := strconv.ParseUint(digits, 10, 16)
	if !hasForm || err != nil || digits[0] == '0' {
		return listed.Request{}, false
	}
	q := listed.Request{Name: r.name, Port: uint16(port)}
	if address, err := netip.ParseAddr(r.URL.Hostname()); err == nil {
		q.Server = address
		// The programs take an address that begins with zeros for one of IPv4.
		return q, address.IsGlobalUnicast() && address.Zone() == "" && address.AsSlice()[0] != 0
	}
	// A tunnel to a proxy would carry further requests.
	return q, !noSite.MatchString(q.Name) && !slices.Contains(p.all, net.JoinHostPort(q.Name, digits))
}

// checkTarget is check for a request that the proxy will read. It chooses the kind of a tunnel.
func (c *connection) checkTarget(r *request) error {
	q, isPlain := c.proxy.targetOf(r)
	if !isPlain {
		c.allows(listed.Request{Port: c.proxy.port, Fault: cmp.Or(r.fault, flowring.HelloNoName)}) // for the record
		return forbidden("a request to the proxy needs HTTP/1, and a URL or CONNECT with the plain name or address of a site")
	}
	site := net.JoinHostPort(r.URL.Hostname(), strconv.Itoa(int(q.Port)))
	t, err := c.proxy.Find(q)
	if err != nil {
		q.Fault = flowring.HelloFailed
		c.allows(q) // for the record
		return refusal{http.StatusServiceUnavailable, "cannot check " + site + ": " + err.Error()}
	}
	isConnect := r.Method == http.MethodConnect
	if isConnect || t.Name == "" {
		t.Unchecked = true
		t.Quiet = true
		t.Unchecked = c.allows(t.Request)
	}
	if !isConnect && !t.Unchecked && t.Name == "" { // the proxy would make this address the Host
		t.Fault = flowring.HelloNoName
	}
	last := c.proxy.target.Load()
	t.Quiet = last != nil && last.Name == t.Name && last.Server == t.Server && last.Port == t.Port
	if !c.allowsAgain(t.Request) {
		return forbidden("the policy does not allow " + site + whyClosed(t))
	}
	switch {
	case !isConnect:
	case t.Unchecked:
		r.tunnel = ofAnyBytes
	case t.Port == httpPort:
		r.tunnel = ofRequests
	default:
		r.tunnel = ofTLS
	}
	t.Quiet = true
	c.proxy.target.Store(&t)
	return nil
}

// whyClosed explains a refusal that no entry can cure.
func whyClosed(t targets.Target) string {
	if slices.ContainsFunc(t.Addresses, func(a listed.Address) bool { return a.Flags&listed.Closed != 0 }) {
		return ": no proxy may lead to this host, its workloads or a link-local address, so put it into no_proxy"
	}
	return ""
}

// allowsAgain is allows, but records a refusal even if the question is quiet.
func (c *connection) allowsAgain(q listed.Request) bool {
	if q.Quiet && c.allows(q) {
		return true
	}
	q.Quiet = false
	return c.allows(q)
}

// allowsInTunnel judges the name of a hello or request. Except in audit mode, it must be that of the CONNECT, or one
// that the endpoint has resolved to the CONNECT's address.
func (c *connection) allowsInTunnel(name string, fault flowring.Hello) bool {
	t := *c.proxy.target.Load()
	if fault == 0 && name == t.Name {
		return c.allowsAgain(t.Request)
	}
	t.Name = cmp.Or(name, t.Name)
	q := t.Request
	q.Quiet = false
	if fault != 0 || !q.Server.IsValid() {
		q.Fault = cmp.Or(fault, flowring.HelloUnpaired)
		return c.allows(q)
	}
	q.Addresses = []listed.Address{{Addr: q.Server, Flags: q.Addresses[0].Flags | listed.Paired}}
	if !c.allows(q) {
		return false
	}
	c.proxy.target.Store(&t) // from now on only this name counts, even if its lookup expires
	return true
}

// followPolicy calls revoke when the policy no longer allows the latest target.
func (c *connection) followPolicy(ctx context.Context, revoke func()) {
	ticks := time.Tick(policyInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
		}
		latest := c.proxy.target.Load()
		if latest == nil {
			continue
		}
		if t, err := c.proxy.CheckAliases(*latest); err != nil || !c.allowsAgain(t.Request) {
			revoke()
			return
		}
	}
}
