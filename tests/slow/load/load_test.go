package load

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

// Each test has a host of its own. `make bench` runs two at a time, in this order.

func TestPodAsClient(t *testing.T) { heavyUser(t, lab.podToInternet, false, amount(2000, twoMinutes)) }

func TestPodAsServer(t *testing.T) { heavyUser(t, lab.internetToPod, false, amount(500, twoMinutes)) }

func TestPodAsClientWithPolicy(t *testing.T) {
	heavyUser(t, lab.podToInternet, true, amount(500, twoMinutes))
}

func TestPodAsServerWithPolicy(t *testing.T) {
	heavyUser(t, lab.internetToPod, true, amount(20_000, twoMinutes))
}

func TestPodToPod(t *testing.T)      { heavyUser(t, lab.podToPod, true, amount(5000, allPorts)) }
func TestChildAsClient(t *testing.T) { heavyUser(t, lab.childToInternet, true, amount(2000, allPorts)) }

// Numbers of queries.
const (
	perSecond  = 5000
	twoMinutes = 120 * perSecond
	allPorts   = 80_000 // more than NAT has ports, and than an endpoint's share of UDP flows
)

// heavyUser keeps 50,000 connections to one server open and idle, while it sends 5,000
// queries a second.
func heavyUser(t *testing.T, way func(lab, testing.TB) path, withPolicy bool, queries int) {
	l := newLab(t, withPolicy)
	p := way(l, t)
	p.answer(t)
	check := p.connect(t, amount(min(5000, 3*queries), 50_000))
	began := time.Now()
	p.ask(t, queries, perSecond)
	if took := time.Since(began); queries == twoMinutes && took > 126*time.Second {
		t.Errorf("the queries of two minutes took %s, so the load was too low: use an idle machine, or LOAD_HOSTS=1", took)
	}
	l.DoctorSilent(t)
	check()
}

// Together the pods use more source ports than the host has, so finished exchanges must go.
func TestPodsShareAResolver(t *testing.T) {
	l := newLab(t, true)
	var paths []path
	for i := range 4 {
		paths = append(paths, l.outwards(t, fmt.Sprint("client", i)))
	}
	paths[0].answer(t)
	var all sync.WaitGroup
	for _, p := range paths {
		all.Go(func() { p.ask(t, amount(1000, allPorts/3), perSecond/4) })
	}
	all.Wait()
	l.DoctorSilent(t)
}

// One pod can take every ephemeral port towards a server, which is only half of NAT's ports.
// Each flow of its neighbour then needs another port, and the kernel searches only briefly.
func TestQuietPodBesideABusyOne(t *testing.T) {
	l := newLab(t, false)
	busy := l.outwards(t, "busy")
	quiet := l.outwards(t, "quiet")
	busy.answer(t)
	// On a slow machine, the default of 30 s would free the ports before they are all taken.
	netlab.Run(t, "sysctl", "-w", "net.netfilter.nf_conntrack_udp_timeout=300")
	busy.ask(t, amount(1000, 30*perSecond), perSecond)
	seconds := amount(1, 20)
	var both sync.WaitGroup
	both.Go(func() { busy.ask(t, seconds*perSecond, perSecond) })
	both.Go(func() { quiet.ask(t, seconds*100, 100) })
	both.Wait()
	l.DoctorSilent(t)
}

// BenchmarkNewFlow compares the first packet of a flow beside 10 and beside 50,000 open
// connections of the same pod. The rounds alternate. Each result is relative to a packet of
// a known flow in the same moment, because the speed of a machine varies.
func BenchmarkNewFlow(b *testing.B) {
	for _, withPolicy := range []bool{false, true} {
		b.Run(fmt.Sprint("policy=", withPolicy), func(b *testing.B) {
			l := newLab(b, withPolicy)
			costs := map[int][]float64{}
			for round, others := range slices.Repeat([]int{10, 50_000}, 3) {
				p := l.outwards(b, fmt.Sprint("client", round))
				p.to = netip.AddrPortFrom(p.to.Addr(), uint16(60+round))
				check := p.connect(b, others)
				first, known := p.sendTimes(b)
				b.Logf("beside %d: first packet %s, later packet %s", others, first, known)
				costs[others] = append(costs[others], float64(first)/float64(known))
				check()
				netlab.Must(b, l.Del(b, l.List(b)[0])) // removes its conntrack entries
			}
			slices.Sort(costs[10])
			slices.Sort(costs[50_000])
			ratio := costs[50_000][1] / costs[10][1]
			if b.ReportMetric(ratio, "ratio"); ratio > 1.2 {
				b.Errorf("a new flow costs %.2f times as much beside 50,000 others, want at most 1.2", ratio)
			}
		})
	}
}

// sendTimes returns the median times to send the first and the second datagram of a flow.
// The kernel carries a datagram to the server within the system call.
func (p path) sendTimes(t testing.TB) (first, second time.Duration) {
	const flows = 2000
	to := &unix.SockaddrInet4{Addr: p.to.Addr().As4(), Port: int(p.to.Port())}
	socket := func(port int) int {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil || unix.Bind(fd, &unix.SockaddrInet4{Port: port}) != nil {
			t.Errorf("no socket with port %d: %v", port, err)
		}
		return fd
	}
	var sink int // or the server's kernel would send errors
	p.server.Do(t, func() { sink = socket(to.Port) })
	defer unix.Close(sink)
	var times [2][]time.Duration
	p.client.Do(t, func() {
		for i := range flows {
			fd := socket(40000 + i)
			for packet := range times {
				begin := time.Now()
				if err := unix.Sendto(fd, []byte("?"), 0, to); err != nil {
					t.Error(err)
				}
				times[packet] = append(times[packet], time.Since(begin))
			}
			unix.Close(fd)
		}
	})
	slices.Sort(times[0])
	slices.Sort(times[1])
	return times[0][flows/2], times[1][flows/2]
}
