package main

import (
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	asOther()
	suite.Package("integration")
	netlab.Main(m)
}

// A very short round measures each row, with plausible values.
func TestPumpRoundMeasuresEverything(t *testing.T) {
	suite.Slow(t)
	netlab.Clean(t)
	netlab.Program(t, "mk-shim")
	netlab.Program(t, "mk-agent")
	o := options{window: 80 * time.Millisecond, bin: filepath.Dir(netlab.Program(t, "mknetd"))}
	up := namespaceStage.selected(options{only: []string{mknet, sealedLink, messagesLink}}).start(o)
	defer func() { netlab.Must(t, up.close()) }()
	netlab.Must(t, up.err) // a request has passed each link
	packets := map[string][2]float64{
		"seg1":     {100, side.MTUBytes},
		"seg1-gro": {side.MTUBytes + 1, 1 << 16},
		"paced64":  {100, 8 << 10}, // 1 ms of 50 Mbit/s
	}
	for i, row := range namespaceStage.rows {
		sample := sampleWithoutStall(t, up.hosts[up.links[i%len(up.links)].name], row.name, o.window)
		want := map[string][2]float64{cpuMeasure: {1e-4, 1e8}, memoryMeasure: {1, 1e4}}
		if row.load.Flows > 0 {
			want[speedMeasure] = [2]float64{1e-6, 1e4}
		}
		if row.load.Requests != side.NoRequests {
			want[timeMeasure] = [2]float64{1e-3, 1e6}
		}
		if limits, ok := packets[row.name]; ok {
			want[packetMeasure] = limits
		}
		for measure, limits := range want {
			if value := sample[measure]; value < limits[0] || value > limits[1] {
				t.Errorf("%s.%s: %g, want %g to %g", row.name, measure, value, limits[0], limits[1])
			}
		}
	}
}

// sampleWithoutStall tries longer windows, because a busy machine stalls a short one.
func sampleWithoutStall(t *testing.T, host *netlab.Worker, row string, window time.Duration) report.Sample {
	t.Helper()
	for ; window < time.Minute; window *= 3 {
		var reply linkReply
		netlab.Must(t, host.Ask(linkRequest{Row: row, Window: window}, &reply))
		if reply.Sample[stallMeasure] == 0 {
			return reply.Sample
		}
	}
	t.Fatalf("%s stalls in each window", row)
	return nil
}

func TestFirstPacketIsMeasured(t *testing.T) {
	suite.Slow(t)
	netlab.Clean(t)
	netlab.Uplink(t, 1500)
	netlab.Program(t, "mk-shim")
	netlab.Program(t, "mk-agent")
	figures, err := benchFirstPacket(options{bin: filepath.Dir(netlab.Program(t, "mknetd"))}, 2)
	median, _ := figures.Find(firstPacket + ".median")
	p90, _ := figures.Find(firstPacket + ".p90")
	if err != nil || median.Value <= 0 || p90.Value < median.Value {
		t.Errorf("%+v, %v", figures, err)
	}
}

func TestStartIsMeasured(t *testing.T) {
	suite.Slow(t)
	netlab.Clean(t)
	figures, err := benchStart(options{rounds: 1, bin: filepath.Dir(netlab.Program(t, "mknetd"))})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{mknet, mknet6, besideRoutes} {
		for _, measure := range []string{"ready-cpu", "first-list-cpu", "later-list-cpu"} {
			f, ok := figures.Find(kind + "." + measure)
			if !ok || f.Value <= 0 {
				t.Errorf("%s.%s: %+v, want some CPU time", kind, measure, f)
			}
		}
	}
}

func TestMissingPeerIsNoFailure(t *testing.T) {
	figures, err := benchPump(options{rounds: 2, only: []string{"wireguard"}, parts: []string{"down"}, bin: t.TempDir()})
	if len(figures) > 0 || err != nil {
		t.Errorf("%v, %v", figures, err)
	}
}

func TestUnknownLinkOrPartIsRefused(t *testing.T) {
	for _, o := range []options{{only: []string{"veth"}}, {only: []string{older}}, {parts: []string{"ping"}}} {
		if _, err := benchPump(o); err == nil {
			t.Errorf("%+v: no error", o)
		}
	}
}

func TestTablesShowStallsAndMissingSamples(t *testing.T) {
	stage := namespaceStage.selected(options{only: []string{mknet, "pasta"}, parts: []string{"up", "request"}})
	p := &pumpResults{pumpStage: stage, times: map[string][]float64{}}
	stall := report.Sample{stallMeasure: 1}
	for i, pasta := range []report.Sample{{speedMeasure: 8}, stall, {speedMeasure: 6}} {
		p.rounds = append(p.rounds, map[string]report.Sample{})
		p.add(mknet, "up", linkReply{Sample: report.Sample{speedMeasure: float64(4 + i)}})
		p.add("pasta", "up", linkReply{Sample: pasta})
		times := append(slices.Repeat([]float64{3}, 390), slices.Repeat([]float64{70}, 10)...)
		p.add(mknet, "request", linkReply{Sample: report.Sample{timeMeasure: 3}, Times: times})
		p.add("pasta", "request", linkReply{Sample: stall})
	}
	netlab.Contains(t, p.tables(new(report.Figures)),
		"| one upload, Gbit/s | 5.0 (4.0 to 6.0) | 7.0 (6.0 to 8.0); stalled in 1 of 3 |",
		"| one upload, x | 0.75 (0.50 to 1.00); stalled in 1 of 3 |",
		"| a request on an idle link, ms | 3.0 (3.0 to 3.0) | stalled in 3 of 3 |",
		"| a request on an idle link: p99, ms | 70 | only 0 samples; stalled in 3 of 3 |")
}

func TestLongWaitOnAnIdleLinkIsAStall(t *testing.T) {
	idle := side.Load{Requests: side.NewConnections}
	for _, c := range []struct {
		name    string
		load    side.Load
		outcome side.Outcome
		stalls  float64
	}{
		{"quick requests", idle, side.Outcome{Times: []float64{0.001, 0.002}}, 0},
		{"a repeated SYN", idle, side.Outcome{Times: []float64{0.001, 1}}, 1},
		{"a timeout", idle, side.Outcome{Times: []float64{0.001}, TimedOut: true}, 1},
		{"a wait behind downloads", sparse(downloads(4)), side.Outcome{Times: []float64{0.3}}, 0},
	} {
		got := linkSample(c.load, c.outcome, side.Transfer{Bytes: 1, Seconds: 1}, 1, 1)
		if got.Sample[stallMeasure] != c.stalls || len(got.Times) != len(c.outcome.Times) {
			t.Errorf("%s: %+v, want %g stalls and all times", c.name, got, c.stalls)
		}
	}
}

func TestMediansAndRatios(t *testing.T) {
	rounds := report.Rounds{
		{"full": {"tcp": 9}, "pasta": {"tcp": 1}},
		{"full": {"tcp": 8}, "pasta": {"tcp": 2}},
		{"full": {"tcp": 1}},
		{"pasta": {"tcp": 5}},
	}
	for name, want := range map[string]float64{
		"full.tcp": 8, "full.tcp/pasta": 6.5, "full.udp": 0, "full.tcp/veth": 0,
	} {
		if v, ok := rounds.Value(name); math.Abs(v-want) > 1e-9 || ok != (want > 0) {
			t.Errorf("%s: %g, %t, want %g", name, v, ok, want)
		}
	}
}

// In this sample mknet costs 0.9 of plain routing, and 5 % more with 1,024 rules. The
// others cost more with each rule.
func TestPolicyGoals(t *testing.T) {
	var rounds report.Rounds
	var names []string
	for _, load := range []float64{1, 3, 2} { // load of the machine, the same for all kinds in a round
		round := map[string]report.Sample{}
		put := func(kind string, cost float64) {
			round[kind] = report.Sample{"rr-cpu": load * cost, "udp-cpu": load * cost, "new-cpu": load * cost}
		}
		put(kernel, 10)
		put(mknet, 9)
		for _, rules := range ruleCounts {
			put(policed(mknet, rules), map[bool]float64{true: 9.45, false: 9}[rules == 1024])
			put(policed("iptables", rules), 9+float64(rules)/16)
			put(policed("nft", rules), 9.2)
		}
		rounds = append(rounds, round)
	}
	for _, k := range policyKinds() {
		names = append(names, k.name)
	}
	figures := policyFigures(names, rounds)
	for name, want := range map[string]string{
		"kernel.rr-cpu":                     "20 us",
		"mknet-1024.rr-cpu/kernel":          "0.945 x <= 1.1 true",
		"mknet-1024.new-cpu/kernel":         "0.945 x",
		"iptables-1024.udp-cpu/kernel":      "7.3 x",
		"mknet-16.udp-cpu/iptables-16":      "0.9 x <= 1 true",
		"mknet-1024.udp-cpu/nft-1024":       "1.03 x <= 1 false",
		"mknet.new-cpu.largest/smallest":    "1.05 x <= 1.15 true",
		"iptables.new-cpu.largest/smallest": "7.3 x",
		"mknet.udp-cpu/kernel":              "0.9 x <= 1.1 true",
	} {
		f, _ := figures.Find(name)
		got := fmt.Sprintf("%.3g %s", f.Value, f.Unit)
		if f.Met != nil {
			got += fmt.Sprintf(" %s %t", f.Goal, *f.Met)
		}
		if got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

func TestGuestHasALineForEachBuildOfALink(t *testing.T) {
	o := options{older: "/old", setting: "key: true", only: []string{"tap-set", "tap-older"}, parts: []string{"up"}}
	p := &pumpResults{pumpStage: guestStage.selected(o), rounds: report.Rounds{{}}, times: map[string][]float64{}}
	p.add("tap-set", "up", linkReply{Sample: report.Sample{speedMeasure: 6}})
	p.add("tap-older", "up", linkReply{Sample: report.Sample{speedMeasure: 2}})
	netlab.Contains(t, p.tables(new(report.Figures)),
		"| link of the guest | one upload, Gbit/s |",
		"| a NIC on mknet's TAP, `key: true` | 6.0 (6.0 to 6.0) |",
		"| a NIC on mknet's TAP, `key: true` / a NIC on mknet's TAP, older | 3.0 (3.0 to 3.0) |")
	if got := olderBuild.of(o); got.bin != o.older || got.setting != "" {
		t.Errorf("the older build has the programs of %q, and the setting %q", got.bin, got.setting)
	}
}
