package main

import (
	"debug/buildinfo"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"mknet/tests/bench/report"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
)

// benchPump leaves out a peer that does not start. If mknet fails, it returns an error.
func benchPump(o options) (figures report.Figures, err error) {
	if err := checkPumpNames(o); err != nil {
		return nil, err
	}
	for _, stage := range []pumpStage{namespaceStage, childStage} {
		stage = stage.selected(o)
		if len(stage.links) == 0 || len(stage.rows) == 0 {
			continue
		}
		results, failed := stage.run(o)
		err = errors.Join(err, failed)
		if len(results.links) == 0 {
			continue
		}
		fmt.Printf("\n%s; TCP is %s; %d rounds with windows of %s.\n", machine(), side.CongestionControl, o.rounds, o.window)
		fmt.Printf("Versions: %s.\n\n", strings.Join(versions(o, results.links), "; "))
		tables := results.tables(&figures)
		fmt.Print(tables)
		if dir := os.Getenv("BENCH_OUT"); dir != "" && stage.subject == namespaceStage.subject {
			chart := []byte(pumpChart(tables))
			err = errors.Join(err, os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, "pump.svg"), chart, 0o644))
		}
	}
	if slices.Contains(o.parts, firstPacket) && o.wants(mknet) {
		more, failed := benchFirstPacket(o, bootsPerRound*o.rounds)
		figures = append(figures, more...)
		err = errors.Join(err, failed)
	}
	if info, e := os.Stat(filepath.Join(o.bin, "mk-agent")); e == nil {
		figures = append(figures, report.Figure{Name: "mk-agent.size", Value: float64(info.Size()) / (1 << 20), Unit: "MiB"})
	}
	return figures, err
}

func checkPumpNames(o options) error {
	var links []string
	for _, k := range allPumpLinks() {
		if !k.older || o.older != "" {
			links = append(links, k.name)
		}
	}
	for _, name := range o.only {
		if !slices.Contains(links, name) {
			return fmt.Errorf("-only: no link %q; choose from %s, and give -older for more", name, strings.Join(links, ","))
		}
	}
	for _, name := range o.parts {
		if !slices.Contains(pumpParts(), name) {
			return fmt.Errorf("-parts: no part %q; choose from %s", name, strings.Join(pumpParts(), ","))
		}
	}
	return nil
}

func (s pumpStage) selected(o options) pumpStage {
	s.links = slices.DeleteFunc(slices.Clone(s.links), func(k link) bool {
		return !o.wants(k.name) || (k.older && o.older == "")
	})
	s.rows = slices.DeleteFunc(slices.Clone(s.rows), func(row pumpRow) bool { return !slices.Contains(o.parts, row.name) })
	return s
}

// run keeps all links up. In each round they take turns at each row, in a random order.
func (s pumpStage) run(o options) (results *pumpResults, err error) {
	results = &pumpResults{pumpStage: s, times: map[string][]float64{}}
	results.links = nil
	fail := func(k link, cause error) {
		if k.program == "" {
			err = errors.Join(err, fmt.Errorf("%s: %w", k.name, cause))
		}
		fmt.Fprintf(os.Stderr, "%s is not measured in full: %v\n", k.name, cause)
	}
	var hosts []*netlab.Worker
	all, errs := startLinks(o, s.links)
	for i, k := range s.links {
		if errs[i] != nil {
			fail(k, errs[i])
			continue
		}
		results.links = append(results.links, k)
		hosts = append(hosts, all[i])
	}
	for r := range o.rounds {
		fmt.Fprintf(os.Stderr, "round %d of %d\n", r+1, o.rounds)
		results.rounds = append(results.rounds, map[string]report.Sample{})
		for _, row := range s.rows {
			for _, i := range rand.Perm(len(hosts)) {
				var reply linkReply
				if err := hosts[i].Ask(linkRequest{Row: row.name, Window: o.window}, &reply); err != nil {
					fail(results.links[i], fmt.Errorf("%s: %w", row.name, err))
					reply = stalled
				}
				results.add(results.links[i].name, row.name, reply)
			}
		}
	}
	closed := make([]error, len(hosts))
	var closing sync.WaitGroup
	for i, host := range hosts {
		closing.Go(func() { closed[i] = host.Close() })
	}
	closing.Wait()
	return results, errors.Join(err, errors.Join(closed...))
}

// startLinks starts a linkHost for each link, all at once. The caller closes those without an error.
func startLinks(o options, links []link) ([]*netlab.Worker, []error) {
	hosts := make([]*netlab.Worker, len(links))
	errs := make([]error, len(links))
	var starting sync.WaitGroup
	for i, k := range links {
		if k.program != "" {
			_, errs[i] = os.Stat(filepath.Join(o.bin, "peers", k.program))
		}
		if errs[i] == nil {
			hosts[i], errs[i] = netlab.StartWorker(linkCommand)
		}
		if errs[i] != nil {
			continue
		}
		starting.Go(func() {
			request := linkRequest{Link: k.name, Bin: o.bin, Older: o.older, Kernel: o.kernel}
			if err := hosts[i].Ask(request, new(linkReply)); err != nil {
				errs[i] = errors.Join(err, hosts[i].Close())
			}
		})
	}
	starting.Wait()
	return hosts, errs
}

// versions names each program once.
func versions(o options, links []link) (names []string) {
	for _, k := range links {
		var name string
		switch {
		case k.older:
			name = "older " + version(o.older+"/mk-shim")
		case k.program == "":
			name = version(o.bin + "/mk-shim")
		default:
			name = version(filepath.Join(o.bin, "peers", k.program))
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// version prefers the version of a peer's Go module, because only the peer's own Makefile sets the other.
func version(program string) string {
	if info, err := buildinfo.ReadFile(program); err == nil && info.Main.Path != mknet {
		return info.Main.Path + " " + info.Main.Version
	}
	out, _ := netlab.Try(program, "--version") // it has run before
	line, _, _ := strings.Cut(out, "\n")
	return line
}
