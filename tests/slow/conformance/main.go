// Command conformance checks CNI plugins against CNI 1.1.0, and against some stricter rules. It
// prints a page with a table of numbered items and plugins.
//
//	usage: go run ./tests/slow/conformance [-bin FOLDER] [-plugin NAME [-config FILE]] [-item N,...]
//
// It knows the plugins mk-cni and veth (mk-cni for ordinary pods), and checks both by default.
// For another plugin give the path of the program and its configuration. If that is a list,
// the first plugin is checked.
//
// Each item runs the plugin like a runtime does, in a private host (network and mount
// namespaces). It needs root, ip and iptables.
//
// exit: 0 no item failed; 1 an item failed; 2 the suite could not run
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"mknet/tests/lab/netlab"
	doubleplugin "mknet/tests/slow/conformance/double"
)

// versions of the specification, oldest first.
var versions = []string{"0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"}

// item is one rule for a plugin. deviations says where it differs from CNI.
type item struct {
	asks  string
	since string // the first version with it; empty: all
	run   func(p *probe)
}

// items are in the order of the specification. Numbers begin with 1.
var items = slices.Concat(parameterItems, addItems, delItems, checkItems, statusItems, versionItems, gcItems, executionItems, delegateItems, resultItems)

func main() {
	asOther()
	bin := flag.String("bin", "bin", "folder with mk-cni and mknetd")
	plugin := flag.String("plugin", "mk-cni,veth", "the plugins under test, comma-separated: names, or the path of a program")
	config := flag.String("config", "", "configuration of a plugin that the suite does not know")
	only := flag.String("item", "", "only the items of these numbers, comma-separated")
	flag.Parse()
	names := strings.Split(*plugin, ",")
	h, err := newHosts(*bin, *config)
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(2)
	}
	table, err := h.all(names, strings.FieldsFunc(*only, func(r rune) bool { return r == ',' }))
	h.close()
	if err != nil {
		fmt.Fprintln(os.Stderr, "conformance:", err)
		os.Exit(2)
	}
	fmt.Print(page(names, table))
	for _, c := range table {
		if c.Outcome == fail {
			os.Exit(1)
		}
	}
}

// asOther runs the plugin double or a private host, if this binary was started as one.
func asOther() {
	if strings.HasPrefix(filepath.Base(os.Args[0]), "double") {
		os.Exit(doubleplugin.Main())
	}
	if len(os.Args) == 4 && os.Args[1] == "host" {
		netlab.Private(func() int { return serve(os.Args[2], os.Args[3]) })
	}
}

// run is one item for one plugin and one version.
type run struct {
	Plugin  string
	Item    int // number of the item
	Version string
	Defect  string // a defect of package double; only for the test of the suite
}

func (r run) String() string {
	return fmt.Sprintf("%s %s %s: %d %s", r.Plugin, r.Defect, r.Version, r.Item, items[r.Item-1].asks)
}

// hosts are private hosts that work in parallel. Each does one run after the other.
type hosts struct {
	bin, config string
	mu          sync.Mutex
	idle        map[string][]*netlab.Worker // by the plugin that they have started
}

func newHosts(bin, config string) (*hosts, error) {
	bin, err := filepath.Abs(bin)
	if err == nil && config != "" {
		config, err = filepath.Abs(config)
	}
	return &hosts{bin: bin, config: config, idle: map[string][]*netlab.Worker{}}, err
}

// try gives the run to an idle host, or to a new one.
func (h *hosts) try(r run) (c cell, err error) {
	h.mu.Lock()
	free := h.idle[r.Plugin]
	var w *netlab.Worker
	if n := len(free); n > 0 {
		w, h.idle[r.Plugin] = free[n-1], free[:n-1]
	}
	h.mu.Unlock()
	if w == nil {
		if w, err = netlab.StartWorker("host", h.bin, h.config); err != nil {
			return c, err
		}
	}
	if err = w.Ask(r, &c); err != nil || c.Dirty {
		_ = w.Close()
		return c, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.idle[r.Plugin] = append(h.idle[r.Plugin], w)
	return c, nil
}

func (h *hosts) close() {
	for _, free := range h.idle {
		for _, w := range free {
			_ = w.Close()
		}
	}
	clear(h.idle)
}

// serve runs a private host. It starts the plugin of its first run and keeps it.
func serve(bin, config string) int {
	var pl *plugin
	netlab.Work(func(r run) (c cell, err error) {
		if pl == nil {
			if pl, err = begin(r.Plugin, bin, config); err != nil {
				return c, fmt.Errorf("start %s: %w", r.Plugin, err)
			}
		}
		tried := pl
		if r.Defect != "" {
			if tried, err = pl.with(r.Defect); err != nil {
				return c, err
			}
		}
		network := fmt.Sprintf("item%d-%s%s", r.Item, strings.ReplaceAll(r.Version, ".", "-"), r.Defect)
		return newProbe(tried, network, r.Version).try(items[r.Item-1].run), nil
	})
	if pl != nil && pl.stop() != nil {
		return 1
	}
	return 0
}

// begin starts a plugin. A first ADD and DEL make the objects that stay, for example a
// bridge or the tables of iptables.
func begin(name, bin, config string) (*plugin, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(doubles, 0o755); err != nil {
		return nil, err
	}
	if err := errors.Join(os.Symlink(self, doubles+"/double-ipam"), os.Symlink(bin+"/mk-cni", doubles+"/mk-cni"), netlab.AddUplink()); err != nil {
		return nil, err
	}
	pl, err := find(name, bin, config)
	if err == nil {
		err = pl.start()
	}
	if err != nil {
		return nil, err
	}
	settle := pl.settle
	defer func() { pl.settle = settle }()
	pl.settle = 0 // do not wait for these objects, because they stay
	first := newProbe(pl, "first", versions[len(versions)-1]).try(func(p *probe) {
		a, _ := p.fresh()
		p.ok("DEL", a, "of the first ADD")
	})
	if first.Outcome != pass {
		return nil, fmt.Errorf("first ADD and DEL: %s", strings.Join(first.Reasons, "; "))
	}
	return pl, nil
}

// all checks the plugins with the given items, or with all, in every version.
func (h *hosts) all(plugins, only []string) (map[run]cell, error) {
	var runs []run
	for _, name := range plugins {
		for i, it := range items {
			for _, v := range versions {
				if v >= it.since && (len(only) == 0 || slices.Contains(only, strconv.Itoa(i+1))) {
					runs = append(runs, run{name, i + 1, v, ""})
				}
			}
		}
	}
	next := make(chan run, len(runs))
	for _, r := range runs {
		next <- r
	}
	close(next)
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		table = map[run]cell{}
		first error
	)
	for range 4 { // hosts that work in parallel
		wg.Go(func() {
			for r := range next {
				c, err := h.try(r)
				mu.Lock()
				table[r] = c
				if err != nil && first == nil {
					first = fmt.Errorf("%s: %w", r, err)
				}
				fmt.Fprintf(os.Stderr, "%s: %s\n", r, c.Outcome)
				for _, reason := range c.Reasons {
					fmt.Fprintf(os.Stderr, "    %s\n", reason)
				}
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return table, first
}
