package links

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/batch"
	"mknet/spec/endpoint"
)

// Host is the host's network namespace. You may use it concurrently.
type Host struct {
	// WatchesAllLinks makes Watch also report the links that lead nowhere, and their addresses.
	WatchesAllLinks bool

	route     *netns.Route // for long lists and deletions, which must not delay an ADD
	kept      *netns.Route // for other requests; nil without Open
	deletions *batch.Queue[netlink.Link]
	indexes   sync.Map                 // of ownLink, as far as they are known
	lent      sync.Map                 // index of the borrowed device, by generation
	guests    sync.Map                 // ID of a guest's namespace (ip netns list-id), by generation
	pools     sync.Map                 // the prefixes of RoutePools and EnsurePoolRule, for Watch
	named     sync.Map                 // the names that UplinkIn has got, for Watch
	jumps     atomic.Pointer[jumps]    // nil without a data path
	foreign   atomic.Pointer[sync.Map] // isNotable of all other links, by index; nil without Watch
	nsIDs     namespaceIDs

	drained   atomic.Pointer[time.Time]       // see Drained
	skipped   atomic.Pointer[[]netip.Prefix]  // see Skipped
	discarded atomic.Pointer[[]netlink.Route] // see discarding
}

// New returns the namespace of mknetd itself.
func New() *Host {
	h := &Host{route: netns.SocketPerRequest()}
	h.deletions = batch.New(h.deleteLinks)
	return h
}

// Open is New for a process that makes many endpoints: it keeps sockets open until Close.
func Open() (h *Host, err error) {
	h = New()
	h.kept, err = netns.OpenRoute()
	return h, err
}

// Close closes the sockets of Open.
func (h *Host) Close() {
	if h.kept != nil {
		h.kept.Close()
	}
}

// nsHandle gives access to the namespace of the host or of an endpoint.
type nsHandle struct {
	ns    *netns.Namespace // nil for the host
	route *netns.Route
}

// at returns the namespace of a step.
func (h *Host) at(where string, ns *netns.Namespace) nsHandle {
	if where == endpoint.InHost {
		return h.brief()
	}
	return nsHandle{ns, ns.Netlink()}
}

// brief returns the host's namespace for short requests.
func (h *Host) brief() nsHandle { return nsHandle{route: cmp.Or(h.kept, h.route)} }

// link finds a device by its name; nil if there is none.
func (s nsHandle) link(name string) (netlink.Link, error) {
	l, err := s.find(name)
	if l == nil || l.Attrs().Name != name {
		return nil, err
	}
	return l, nil
}

// find also finds a device by its alternative names.
func (s nsHandle) find(name string) (netlink.Link, error) {
	l, _, err := s.describeName(name)
	return l, err
}

func (s nsHandle) describeName(name string) (netlink.Link, []byte, error) {
	req := linkRequest(0)
	req.AddData(nl.NewRtAttr(unix.IFLA_ALT_IFNAME, nl.ZeroTerminated(name))) // matches the main name too
	l, attributes, err := s.describeLink(req)
	if err != nil {
		return nil, nil, fmt.Errorf("find link %s: %w", name, err)
	}
	return l, attributes, nil
}

// describeLink returns the device of a linkRequest, or nil. The library drops some of the
// attributes, so it returns them too.
func (s nsHandle) describeLink(req *nl.NetlinkRequest) (l netlink.Link, attributes []byte, err error) {
	reply, err := s.get(req, unix.RTM_NEWLINK)
	if reply == nil {
		return nil, nil, err
	}
	l, err = netlink.LinkDeserialize(nil, reply)
	return l, reply[unix.SizeofIfInfomsg:], err
}

func (s nsHandle) do(f func() error) error {
	if s.ns == nil {
		return f()
	}
	return s.ns.Do(f)
}

// get sends a request for one object. The reply is nil if the object does not exist.
func (s nsHandle) get(req *nl.NetlinkRequest, replyType uint16) (reply []byte, err error) {
	replies, err := s.route.Execute(req, replyType)
	if len(replies) > 0 {
		reply = replies[0]
	}
	return reply, unless(unix.ENOENT, unless(unix.ENODEV, err))
}

// HostLink returns the endpoint's host veth, or nil if it does not exist. Another endpoint's
// link may have the name.
func HostLink(host *netlink.Handle, ep endpoint.Endpoint) (netlink.Link, error) {
	l, err := host.LinkByName(ep.HostLink)
	if err != nil && !errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil, fmt.Errorf("find link %s: %w", ep.HostLink, err)
	}
	if err != nil || l.Attrs().Name != ep.HostLink || !belongs(l, ep) {
		return nil, nil
	}
	return l, nil
}

// IndexOf returns the index of a host veth that this process has made or seen; else 0.
func (h *Host) IndexOf(ep endpoint.Endpoint) int {
	known, _ := h.indexes.Load(ownLink{ep.Generation, ep.HostLink})
	index, _ := known.(int)
	return index
}

// inspect extends a command, so that it runs in the namespace.
func (s nsHandle) inspect(command string) string {
	if s.ns == nil {
		return command
	}
	path := s.ns.ID().Path
	if name, ok := strings.CutPrefix(path, netns.Dir+"/"); ok && strings.HasPrefix(command, "ip ") {
		return "ip -n " + quote.Word(name) + strings.TrimPrefix(command, "ip")
	}
	if path == "" { // the runtime sent a descriptor, not a path
		return fmt.Sprintf("%s (in namespace %s)", command, s.ns)
	}
	return "nsenter --net=" + quote.Word(path) + " " + command
}
