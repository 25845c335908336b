package firewall

import (
	"fmt"
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/spec/endpoint"
	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

// crowded runs f with 1, 1,000 and 4,096 endpoints.
func crowded(b *testing.B, f func(b *testing.B, l *lab)) {
	for _, flavour := range []string{"nft", "legacy"} {
		for _, n := range []int{1, 1000, 4096} {
			b.Run(fmt.Sprintf("%s/%d", flavour, n), func(b *testing.B) {
				l := newLab(b, flavour)
				var all []change
				for i := range n {
					all = append(all, change{testEndpoint(endpoint.NewGeneration(), uint32(i+1)), false})
				}
				if err := l.fw.apply(ctx(b), all...); err != nil {
					b.Fatal(err)
				}
				f(b, l)
			})
		}
	}
}

// programs returns the CPU time of all child processes. Other processes do not affect
// it.
func programs(b *testing.B) time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_CHILDREN, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkEndpoint measures the firewall's part of ADD, CHECK and DEL.
func BenchmarkEndpoint(b *testing.B) {
	crowded(b, func(b *testing.B, l *lab) {
		var add, check, remove time.Duration
		for b.Loop() {
			ep := testEndpoint(endpoint.NewGeneration(), 5000)
			start := programs(b)
			l.add(ep)
			added := programs(b)
			if got := l.faults(ep); got != nil {
				b.Fatal(got)
			}
			checked := programs(b)
			if err := l.fw.Remove(ctx(b), ep.Generation); err != nil {
				b.Fatal(err)
			}
			add, check, remove = add+added-start, check+checked-added, remove+programs(b)-checked
		}
		for what, d := range map[string]time.Duration{"add": add, "check": check, "del": remove} {
			b.ReportMetric(float64(d.Microseconds())/1000/float64(b.N), what+"-cpu-ms")
		}
	})
}

// BenchmarkAudit checks the shared rules and those of all endpoints.
func BenchmarkAudit(b *testing.B) {
	crowded(b, func(b *testing.B, l *lab) {
		start := programs(b)
		for b.Loop() {
			if _, err := l.fw.CheckShared(ctx(b)); err != nil {
				b.Fatal(err)
			}
			if _, err := l.fw.Check(ctx(b), testEndpoint(endpoint.NewGeneration(), 1), testEndpoint(endpoint.NewGeneration(), 2)); err != nil {
				b.Fatal(err)
			}
		}
		b.ReportMetric(float64((programs(b)-start).Microseconds())/1000/float64(b.N), "cpu-ms")
	})
}

// packetTimes returns the time that a child needs to send a datagram through the host, in
// ns: the first of a flow, and a later one. The sender's system call does all the work. On
// a busy machine only the fastest packets show their cost.
func (l *lab) packetTimes(c *workload) report.Sample {
	l.t.Helper()
	var conn net.PacketConn
	var err error
	within(l.t, c.Namespace, func() { conn, err = net.ListenPacket("udp4", addrPort(c.ep.Address, 0)) })
	if err != nil {
		l.t.Fatal(err)
	}
	defer conn.Close()
	const parts, packets = 100, 40 // fewer flows than the limit of a child
	s := report.Sample{}
	for _, name := range []string{"new-flow", "known-flow"} { // the second sends to the same ports again
		best := time.Hour
		for part := range parts {
			begin := time.Now()
			for i := range packets {
				_, _ = conn.WriteTo([]byte("x"), &net.UDPAddr{IP: net.ParseIP(netlab.InternetAddr), Port: 1024 + part*packets + i}) // may fail, because there is no listener
			}
			best = min(best, time.Since(begin))
		}
		s[name] = float64(best) / packets
	}
	if err := conntrack.Flush(ctx(l.t), c.ep.Address); err != nil {
		l.t.Fatal(err)
	}
	return s
}

// BenchmarkPacket (`make bench ONLY=policy`) compares a packet on a node with 1 and with 4,096
// endpoints. With BENCH_OUT=DIR it writes packets.json.
func BenchmarkPacket(b *testing.B) {
	var figures report.Figures
	for _, flavour := range []string{"nft", "legacy"} {
		b.Run(flavour, func(b *testing.B) {
			l := newLab(b, flavour)
			c := l.child(6000)
			var add, remove []change
			for i := range 4095 {
				ep := testEndpoint(endpoint.NewGeneration(), uint32(i+1))
				add, remove = append(add, change{ep, false}), append(remove, change{ep, true})
			}
			var rounds report.Rounds
			for range 3 {
				round := map[string]report.Sample{flavour + "-1": l.packetTimes(c)}
				if err := l.fw.apply(ctx(b), add...); err != nil {
					b.Fatal(err)
				}
				round[flavour+"-4096"] = l.packetTimes(c)
				if err := l.fw.apply(ctx(b), remove...); err != nil {
					b.Fatal(err)
				}
				rounds = append(rounds, round)
			}
			for _, name := range []string{"new-flow", "known-flow"} {
				figures.Add(rounds, flavour+"-1."+name, "ns")
				growth := flavour + "-4096." + name + "/" + flavour + "-1"
				figures.Add(rounds, growth, "x")
				figures.Judge(map[string]report.Goal{growth: {AtMost: true, Bound: 1.1}})
			}
		})
	}
	figures.Goals()
	if err := report.Write("packets", figures); err != nil {
		b.Fatal(err)
	}
}
