package load

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestPodAsClient(t *testing.T)   { heavyUser(t, lab.podToInternet, 2000, false, true) }
func TestPodAsServer(t *testing.T)   { heavyUser(t, lab.internetToPod, 20_000, true, false) }
func TestPodToPod(t *testing.T)      { heavyUser(t, lab.podToPod, 5000, true, false) }
func TestChildAsClient(t *testing.T) { heavyUser(t, lab.childToInternet, 2000, true, false) }

// heavyUser keeps 50,000 connections to one server open and idle, while it sends 5,000
// queries a second for two minutes. The short version plays only the first of policies.
func heavyUser(t *testing.T, way func(lab, testing.TB) path, shortQueries int, policies ...bool) {
	for _, withPolicy := range policies[:amount(1, 2)] {
		t.Run(fmt.Sprint("policy=", withPolicy), func(t *testing.T) {
			l := newLab(t, withPolicy)
			p := way(l, t)
			p.answer(t)
			check := p.connect(t, amount(5000, 50_000))
			p.ask(t, amount(shortQueries, 600_000), 5000)
			l.DoctorSilent(t)
			check()
		})
	}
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
		all.Go(func() { p.ask(t, amount(1000, 150_000), 1250) })
	}
	all.Wait()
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
				must(b, l.Del(b, l.List(b)[0])) // removes its conntrack entries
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
