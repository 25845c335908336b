package main

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"

	"mknet/tests/bench/report"
	"mknet/tests/lab/netlab"
)

func atMost(bound float64) report.Goal { return report.Goal{AtMost: true, Bound: bound} }

var goals = map[string]report.Goal{
	"first.lost": atMost(0), "first.wrong-records": atMost(0), "first.upgrades": {Bound: 1},
	"mknet.known-cpu/dnsmasq": atMost(1.8), "mknet.new-cpu/dnsmasq": atMost(1.8),
	"name.connect-cpu/cidr": atMost(1.03), "name.connect-cpu/unrecorded": atMost(1.05), "rejected.p99": atMost(1),
	"tls.hello-cpu/tcp": atMost(1.25), "tls.byte-cpu/tcp": atMost(1.1), "tls.hello-cpu/nginx": atMost(1), "tls.hello-cpu/haproxy": atMost(1),
	"full.set": atMost(5), "full.set/empty": atMost(1.2), "full.set-p99": atMost(20), "full.set-rate": {Bound: 500},
}

type bench struct {
	options
	nodes   []*netlab.Worker
	figures report.Figures
}

// variant is a request to a node.
type variant struct {
	node *netlab.Worker
	request
}

// start starts a private host. config has more lines for mknetd's configuration.
func (b *bench) start(config string) (*netlab.Worker, error) {
	state, err := os.MkdirTemp(b.state, "")
	if err != nil {
		return nil, err
	}
	w, err := netlab.StartWorker(nodeCommand)
	if err != nil {
		return nil, err
	}
	b.nodes = append(b.nodes, w)
	return w, w.Ask(request{Do: "start", Bin: b.bin, Config: fmt.Sprintf("stateDir: %q\n%s\n", state, config)}, &report.Sample{})
}

func (b *bench) closeNodes() {
	for _, w := range b.nodes {
		_ = w.Close()
	}
	b.nodes = nil
}

// compare samples all variants in each round, in a random order. A first round warms up.
func (b *bench) compare(title, base string, rounds int, variants map[string]variant, columns ...report.Column) (all report.Rounds, err error) {
	names := slices.Sorted(maps.Keys(variants))
	for range 1 + rounds {
		round := map[string]report.Sample{}
		for _, i := range rand.Perm(len(names)) {
			v, s := variants[names[i]], report.Sample{}
			if err := v.node.Ask(v.request, &s); err != nil {
				return nil, fmt.Errorf("%s: %w", names[i], err)
			}
			round[names[i]] = s
		}
		all = append(all, round)
	}
	b.figures.Compare(all[1:], title, base, names, columns)
	return all[1:], nil
}

// once takes one sample. units has the measures that become figures.
func (b *bench) once(name string, v variant, units map[string]string) error {
	s := report.Sample{}
	if err := v.node.Ask(v.request, &s); err != nil {
		return err
	}
	for _, measure := range slices.Sorted(maps.Keys(units)) {
		b.figures = append(b.figures, report.Figure{Name: name + "." + measure, Value: s[measure], Unit: units[measure]})
		fmt.Printf("%s.%s: %.6g %s\n", name, measure, s[measure], units[measure])
	}
	return nil
}

func column(measure, unit string) report.Column {
	return report.Column{Measure: measure, Head: measure + " " + unit, Format: "%.2f", Unit: unit, Compare: true}
}

func (b *bench) first() error {
	w, err := b.start("")
	if err != nil {
		return err
	}
	return b.once("first", variant{w, request{Do: "first", Pod: byTLS, Count: b.connections}},
		map[string]string{"made": "connections", "lost": "connections", "wrong-records": "connections", "kills": "times", "upgrades": "times"})
}

func (b *bench) query() error {
	w, err := b.start("")
	if err != nil {
		return err
	}
	_, err = b.compare("a query", "dnsmasq", b.rounds, map[string]variant{
		"mknet":   {w, request{Do: "query", Pod: byName, Count: b.batch / 4}},
		"dnsmasq": {w, request{Do: "query", Pod: unconfined, Count: b.batch / 4}},
	}, column("known-cpu", "us"), column("new-cpu", "us"))
	return err
}

// connect gives each variant a node, so that all have equally full tables.
func (b *bench) connect() error {
	name, err1 := b.start("")
	cidr, err2 := b.start("")
	unrecorded, err3 := b.start("flows.record: none")
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	rounds, err := b.compare("a connection", "cidr", 3*b.rounds, map[string]variant{
		"name":       {name, request{Do: "connect", Pod: byName, Count: b.batch}},
		"cidr":       {cidr, request{Do: "connect", Pod: byCIDR, Count: b.batch}},
		"unrecorded": {unrecorded, request{Do: "connect", Pod: byName, Count: b.batch}},
	}, column("connect-cpu", "us"), column("daemon-cpu", "us"))
	b.figures.Add(rounds, "name.connect-cpu/unrecorded", "x")
	return errors.Join(err, b.once("rejected", variant{name, request{Do: "reject", Pod: byName, Count: b.batch}}, map[string]string{"p99": "ms"}))
}

// tls gives each variant a node too. The others thus have no tls rule on theirs.
func (b *bench) tls() error {
	variants := map[string]variant{}
	for name, pod := range map[string]string{"tcp": byName, "tls": byTLS, viaNginx: viaNginx, viaHAProxy: viaHAProxy} {
		w, err := b.start("")
		if err != nil {
			return err
		}
		variants[name] = variant{w, request{Do: "tls", Pod: pod, Count: b.batch / 4}}
	}
	rounds, err := b.compare("a TLS connection", "tcp", b.rounds, variants, column("hello-cpu", "us"), column("byte-cpu", "us/MiB"))
	b.figures.Add(rounds, "tls.hello-cpu/nginx", "x")
	b.figures.Add(rounds, "tls.hello-cpu/haproxy", "x")
	return err
}

func (b *bench) set() error {
	variants := map[string]variant{}
	for name, size := range map[string]int{"empty": 1, "full": b.size} {
		w, err := b.start("")
		if err != nil {
			return err
		}
		if err := b.once(name, variant{w, request{Do: "fill", Count: size}}, map[string]string{"size": "endpoints"}); err != nil {
			return err
		}
		variants[name] = variant{w, request{Do: "set", Count: b.batch / 40}}
	}
	_, err := b.compare("policy set", "empty", b.rounds, variants, column("set", "ms"), column("set-cpu", "ms"))
	return errors.Join(err, b.once("full", variant{variants["full"].node, request{Do: "set-many", Count: b.batch / 2}}, map[string]string{"set-p99": "ms", "set-rate": "1/s"}))
}
