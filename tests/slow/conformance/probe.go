package main

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// probe is one run of one item. It makes namespaces, calls the plugin like a runtime does,
// compares the host before and after, and removes everything.
type probe struct {
	plugin  *plugin
	version string
	network string // only for this run, so that items do not affect each other

	before     netlab.Snapshot
	scratch    string // a folder
	namespaces []string
	undo       []func() error
	leaked     map[string]bool // reported already; do not wait for it again
	failures   []string
	skipped    string // the reason why the item does not apply

	mu    sync.Mutex // for parallel calls
	added []attachment
}

// attachment has all parameters for one interface of a container.
type attachment struct {
	id, ifName, netns string
	conf              conf              // added to cniVersion and name, may replace them
	prev              map[string]any    // the result of ADD, for CHECK and DEL
	env               map[string]string // replaces the usual variables
	stdin             string            // replaces the configuration
}

// unset as a value removes a variable or a key of the configuration.
const unset = "\x00"

func (a attachment) with(more conf) attachment {
	a.conf = a.conf.with(more)
	return a
}

func (a attachment) setenv(name, value string) attachment {
	a.env = maps.Clone(a.env)
	if a.env == nil {
		a.env = map[string]string{}
	}
	a.env[name] = value
	return a
}

// cell is the result of one item for one plugin and one version.
type cell struct {
	Outcome outcome
	Reasons []string // why the item failed or does not apply
	Dirty   bool     // something was left behind, so do not use this private host again
}

type outcome string

const (
	pass   outcome = "pass"
	fail   outcome = "fail"
	absent outcome = "n/a"
)

func newProbe(pl *plugin, network, version string) *probe {
	return &probe{plugin: pl, version: version, network: network, before: netlab.Take(), leaked: map[string]bool{}}
}

// try runs f in a goroutine, so that fatalf can end it.
func (p *probe) try(f func(p *probe)) cell {
	for _, step := range []func(*probe){f, (*probe).cleanUp} {
		done := make(chan struct{})
		go func() {
			defer close(done)
			step(p)
		}()
		<-done
	}
	c := cell{Outcome: pass, Reasons: p.failures, Dirty: len(p.leftovers(p.before)) > 0 || len(p.leaked) > 0}
	switch {
	case len(p.failures) > 0:
		c.Outcome = fail
	case p.skipped != "":
		c.Outcome, c.Reasons = absent, []string{p.skipped}
	}
	return c
}

// cleanUp removes everything. Leftovers are no failure here, because other items check
// them.
func (p *probe) cleanUp() {
	for _, f := range slices.Backward(p.undo) {
		p.must(f())
	}
	for _, a := range slices.Clone(p.added) {
		p.do("DEL", a)
	}
	for _, path := range p.namespaces {
		p.removeNamespace(path)
	}
	if p.plugin.small != nil {
		p.must(p.plugin.small(false))
	}
	p.must(os.RemoveAll(p.scratch))
}

// errorf records a failure and goes on.
func (p *probe) errorf(format string, args ...any) {
	p.failures = append(p.failures, strings.TrimSpace(fmt.Sprintf(format, args...)))
}

// fatalf records a failure and ends the item.
func (p *probe) fatalf(format string, args ...any) {
	p.errorf(format, args...)
	runtime.Goexit()
}

// must ends the item if the suite itself has a problem.
func (p *probe) must(err error) {
	if err != nil {
		p.fatalf("the suite: %v", err)
	}
}

// need skips the item if the plugin lacks the property.
func (p *probe) need(has bool, property string) {
	if !has {
		p.skipped = p.plugin.name + " has no " + property + " that the suite knows of"
		runtime.Goexit()
	}
}

// attach makes a namespace and returns an attachment for it, without ADD.
func (p *probe) attach() attachment {
	name := fmt.Sprintf("%s-%d", p.network, len(p.namespaces)+1)
	p.must(netlab.MakeNamespace(name))
	path := "/run/netns/" + name
	p.namespaces = append(p.namespaces, path)
	return attachment{id: name, ifName: "eth0", netns: path, conf: p.plugin.conf}
}

func (p *probe) removeNamespace(path string) {
	p.must(netlab.RemoveNamespace(strings.TrimPrefix(path, "/run/netns/")))
}

// add runs ADD and returns the result. If ADD fails, the item ends.
func (p *probe) add(a attachment) (attachment, result) {
	res := p.result(p.do("ADD", a))
	a.prev = res.raw
	return a, res
}

// fresh runs ADD for a new attachment.
func (p *probe) fresh() (attachment, result) { return p.add(p.attach()) }

// alive records a failure if CHECK fails. Versions before 0.4.0 have no CHECK, so the interface must
// exist.
func (p *probe) alive(a attachment, about string) {
	if p.version >= "0.4.0" {
		p.ok("CHECK", a, about)
	} else if !p.hasLink(a) {
		p.errorf("%s: %s is gone from its namespace", about, a.ifName)
	}
}

// in runs a command in the attachment's namespace, or ends the item.
func (p *probe) in(a attachment, name string, args ...string) string {
	out, err := netlab.TryIn(a.netns, name, args...)
	p.must(err)
	return out
}

// host runs a command on the private host, or ends the item.
func (p *probe) host(name string, args ...string) string {
	out, err := netlab.Try(name, args...)
	p.must(err)
	return out
}

// links returns the names of the links in the namespace.
func (p *probe) links(a attachment) []string {
	names, err := netlab.LinksIn(a.netns)
	p.must(err)
	return names
}

func (p *probe) hasLink(a attachment) bool { return slices.Contains(p.links(a), a.ifName) }

// unchanged records a failure if the namespace has other links than these.
func (p *probe) unchanged(a attachment, links []string, about string) {
	var now []string
	if !process.Until(p.plugin.settle, func() bool { now = p.links(a); return slices.Equal(now, links) }) {
		p.errorf("%s: the namespace had the links %v, now %v", about, links, now)
	}
}

// clean records a failure for everything that is new on the host since the item began.
func (p *probe) clean(about string) { p.cleanSince(p.before, about) }

func (p *probe) cleanSince(s netlab.Snapshot, about string) {
	for _, line := range p.leftovers(s) {
		p.errorf("%s left behind: %s", about, line)
	}
}

// leftovers returns the differences from a snapshot. It gives the kernel time to remove
// objects.
func (p *probe) leftovers(s netlab.Snapshot) (left []string) {
	process.Until(p.plugin.settle, func() bool {
		left = slices.DeleteFunc(s.Left(), func(line string) bool { return p.leaked[line] || p.own(line) })
		return len(left) == 0
	})
	for _, line := range left {
		p.leaked[line] = true
	}
	return left
}

// own reports whether the line is about the item's namespaces or the suite's descriptors.
func (p *probe) own(line string) bool {
	name, isNamespace := strings.CutPrefix(line, "netns: ")
	return strings.HasPrefix(line, "descriptor: ") || isNamespace && slices.Contains(p.namespaces, "/run/netns/"+name)
}
