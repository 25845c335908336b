package conntrack

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/tests/lab/netlab"
)

// reuse plays the DEL and the next ADD of one address.
type reuse struct {
	*testing.T
	family        netlab.Family
	sightings     *Sightings
	host, address netip.Addr
}

func (r reuse) del() {
	r.sightings.Watch(r.address)
	r.walk()
}

// walk needs no draining, because the test's packets are in the table when their write returns.
func (r reuse) walk() {
	netlab.Must(r, r.sightings.FlushWatched(r.Context(), time.Now(), r.address))
}

func (r reuse) beginFlows(count int) {
	for range count {
		sendUDP(r.T, r.host, r.address)
	}
}

func (r reuse) sendRaw(protocol int, payload []byte) {
	c, err := net.Dial(fmt.Sprint("ip:", protocol), r.address.String())
	netlab.Must(r, err)
	defer c.Close()
	_, err = c.Write(payload)
	netlab.Must(r, err)
}

func (r reuse) addRule(chain string, to netip.Addr, action string) {
	netlab.Run(r, "nft", "add rule inet t", chain, r.family.Pick("ip", "ip6"), "daddr", to.String(), action)
}

func (r reuse) countEntries() (n int) {
	netlab.Must(r, each(unix.AF_UNSPEC, func(e *Entry) {
		if e.Original.From.Addr() == r.address || e.Reply.From.Addr() == r.address {
			n++
		}
	}))
	return n
}

// twin returns another address with the same cell.
func (r reuse) twin() netip.Addr {
	a := r.address.Next()
	for r.sightings != nil && r.sightings.cellOf(a) != r.sightings.cellOf(r.address) {
		a = a.Next()
	}
	return a
}

// Each story leaves entries of the address.
var reuseStories = []struct {
	name  string
	walks bool
	play  func(r reuse)
}{
	{"flows before, during and after DEL", false, func(r reuse) {
		r.beginFlows(2000)
		r.sightings.Watch(r.address)
		r.beginFlows(flowsPerWatch / 2)
		r.walk()
		r.beginFlows(flowsPerWatch / 2)
	}},
	{"TCP", false, func(r reuse) {
		r.del()
		_ = netlab.ProbeTCP(nil, r.host, netlab.At(r.address.String(), 1+rand.N(65535))) // it has no server
	}},
	{"many pings of one flow", false, func(r reuse) {
		r.del()
		for range 2 * flowsPerWatch {
			if r.address.Is4() {
				r.sendRaw(unix.IPPROTO_ICMP, []byte{8, 0, 0xf6, 0xfd, 1, 2, 0, 0})
			} else {
				r.sendRaw(unix.IPPROTO_ICMPV6, []byte{128, 0, 0, 0, 1, 2, 0, 0})
			}
		}
	}},
	{"DNAT and SNAT", false, func(r reuse) {
		r.addRule("out", r.address.Next(), "dnat to "+r.address.String())
		r.addRule("post", r.address, "masquerade fully-random")
		r.del()
		sendUDP(r.T, r.host, r.address.Next())
	}},
	{"a flow from the address", true, func(r reuse) {
		netlab.Run(r, "ip", "addr", "add", r.address.String(), "dev", "lo", "nodad")
		defer netlab.Run(r, "ip", "addr", "flush", "dev", "lo", "to", r.address.String())
		r.del()
		sendUDP(r.T, r.address, r.host)
	}},
	{"another protocol", true, func(r reuse) {
		r.del()
		r.sendRaw(253, []byte("x"))
	}},
	{"another zone", true, func(r reuse) {
		r.addRule("early", r.address, "ct zone set 7")
		r.del()
		r.beginFlows(1)
	}},
	{"too many flows", true, func(r reuse) {
		r.del()
		r.beginFlows(2 * flowsPerWatch)
	}},
	{"a flood to another address", true, func(r reuse) {
		r.del()
		other := r
		other.address = r.address.Next()
		other.del()
		other.beginFlows(2000)
		r.beginFlows(1)
	}},
	{"a newer watch of the cell", true, func(r reuse) {
		r.del()
		r.sendRaw(253, []byte("x"))
		r.address = r.twin()
		r.del()
	}},
	{"a second DEL that ends before its walk", true, func(r reuse) {
		r.del()
		r.sendRaw(253, []byte("x"))
		r.sightings.Watch(r.address)
	}},
	{"a survey", true, func(r reuse) {
		r.del()
		r.beginFlows(1)
		if r.sightings != nil {
			r.sightings.survey()
		}
	}},
	{"no draining", true, func(r reuse) {
		drained := time.Now()
		r.sightings.Watch(r.address)
		netlab.Must(r, r.sightings.FlushWatched(r.Context(), drained, r.address))
		r.beginFlows(1)
	}},
	{"a failed walk", true, func(r reuse) {
		r.beginFlows(1)
		r.sightings.Watch(r.address)
		ended, cancel := context.WithCancel(r.Context())
		cancel()
		if r.sightings.FlushWatched(ended, time.Now(), r.address) == nil {
			r.Error("no error after the context has ended")
		}
	}},
	{"too many watches", true, func(r reuse) {
		r.del()
		r.beginFlows(1)
		for range maxWatches {
			r.address = r.address.Next()
			r.sightings.Watch(r.address)
		}
	}},
	{"an inserted entry", true, func(r reuse) {
		r.del()
		entry(r.T, tuple(r.host, 1, r.address, 2), tuple(r.address, 2, r.host, 1))
	}},
}

func TestWatchesMissNoEntry(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		trackingHost(t, f)
		s := openSightings(t)
		address := netip.MustParseAddr(f.Pick("203.0.113.0", "2001:db8:7:8:9:a:b:0"))
		for _, i := range rand.Perm(len(reuseStories)) {
			story := reuseStories[i]
			address = address.Next().Next()
			t.Run(story.name, func(t *testing.T) {
				r := reuse{t, f, s, netip.MustParseAddr(f.Host), address}
				story.play(r)
				if r.countEntries() == 0 {
					t.Fatal("the story has left no entry")
				}
				if s != nil {
					s.surveys.Wait()
				}
				walked, err := s.Flush(t.Context(), address)
				netlab.Must(t, err)
				if want := story.walks || s == nil || tracksElsewhere(); walked != want {
					t.Errorf("ADD has walked the table: %t, want %t", walked, want)
				}
				if left := r.countEntries(); left != 0 {
					t.Errorf("%d entries are left", left)
				}
			})
		}
	})
}

// A client's socket first leads to the watched address, and later to another server.
func TestWatchesSpareAFlowThatHasMoved(t *testing.T) {
	trackingHost(t, netlab.IPv4)
	r := reuse{T: t, family: netlab.IPv4, sightings: openSightings(t), address: netip.MustParseAddr("203.0.113.1")}
	other := r
	other.address = r.address.Next()
	client, err := net.ListenUDP("udp4", nil)
	netlab.Must(t, err)
	defer client.Close()
	send := func() {
		_, err := client.WriteToUDPAddrPort(nil, netip.AddrPortFrom(other.address, 9))
		netlab.Must(t, err)
	}

	r.addRule("out", other.address, "dnat to "+r.address.String())
	r.del()
	send()
	netlab.Run(t, "conntrack", "-D", "--reply-src", r.address.String())
	netlab.Run(t, "nft", "flush chain inet t out; add rule inet t out ct state new")
	send()

	_, err = r.sightings.Flush(t.Context(), r.address)
	netlab.Must(t, err)
	if left := other.countEntries(); left != 1 {
		t.Errorf("the other server has %d entries, want 1", left)
	}
}

func TestWatchesDoubtQueuedPackets(t *testing.T) {
	trackingHost(t, netlab.IPv4)
	r := reuse{T: t, sightings: openSightings(t), address: child}
	queue, err := nlio.Netfilter.Open()
	netlab.Must(t, err)
	defer queue.Close()
	const configure, command, bind = 2, 1, 1 // linux/netfilter/nfnetlink_queue.h
	binding := nl.NewRtAttr(command, []byte{bind, 0, 0, 0})
	_, refused := queue.Execute(nlio.NetfilterRequest(unix.NFNL_SUBSYS_QUEUE, configure, unix.NLM_F_ACK, binding), 0)

	r.del()
	walked, err := r.sightings.Flush(t.Context(), child)
	netlab.Must(t, err)
	hasQueue := refused == nil // mknet does not need a kernel with NFQUEUE
	if want := hasQueue || r.sightings == nil || tracksElsewhere(); walked != want {
		t.Errorf("ADD has walked the table: %t, want %t (binding the queue: %v)", walked, want, refused)
	}
}
