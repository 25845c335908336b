package datapath

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// again opens a second Datapath with the same pins, like a restarted daemon.
func again(t *testing.T, d *Datapath, endpoints ...endpoint.Endpoint) *Datapath {
	t.Helper()
	next, err := Open(d.cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { next.Close() })
	if err := next.Activate(endpoints); err != nil {
		t.Fatal(err)
	}
	return next
}

// The data path is reopened many times during a ping. No packet is lost, and each hook
// has only the newest program, with the same maps.
func TestRestartLosesNoPacket(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	maps, err := d.objects.Endpoints.Info()
	if err != nil {
		t.Fatal(err)
	}
	stop := make(chan struct{})
	quit := sync.OnceFunc(func() { close(stop) })
	lost := make(chan []string, 1)
	go func() {
		var said []string
		defer func() { lost <- said; close(lost) }()
		for {
			select {
			case <-stop:
				return
			default:
			}
			out, err := a.ns.Try("ping", "-n", "-q", "-c50", "-i0.002", "-W5", b.Address.String())
			if err != nil || !strings.Contains(out, " 50 received") {
				said = append(said, fmt.Sprintf("%v: %s", err, out))
			}
		}
	}()
	defer func() { quit(); <-lost }()
	for range 5 {
		next := again(t, d)
		a.d = next
		a.healthy(t)
		info, err := next.objects.Endpoints.Info()
		if err != nil {
			t.Fatal(err)
		}
		was, _ := maps.ID()
		if is, _ := info.ID(); is != was {
			t.Fatalf("endpoint map is %d, was %d", is, was)
		}
		for _, h := range hooks {
			if n := programsOn(t, next, a.HostLink, h); len(n) != 1 {
				t.Fatalf("%s %s has programs %v, want one", a.HostLink, h, n)
			}
		}
	}
	a.d = d
	quit()
	if said := <-lost; len(said) > 0 {
		t.Errorf("%d rounds of ping lost packets:\n%s", len(said), strings.Join(said, "\n"))
	}
	if got := a.counters(t); got[Stack].Packets > 0 {
		t.Errorf("%v: some packets were not redirected", got)
	}
}

// programsOn lists the programs of a hook in order.
func programsOn(t *testing.T, d *Datapath, name string, h hook) []ebpf.ProgramID {
	t.Helper()
	l, err := d.links.LinkByName(name)
	if err != nil || l == nil {
		t.Fatalf("link %s: %v", name, err)
	}
	a := &attachment{d: d, link: name, hook: h}
	var ids []ebpf.ProgramID
	filters, err := a.on(l).Filters()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range filters {
		if mine, _ := own([]netlink.Filter{f}); mine != nil {
			ids = append(ids, ebpf.ProgramID(mine.Id))
		}
	}
	return ids
}

// Without a daemon, packets still flow and source addresses are checked.
func TestForwardingWithoutDaemon(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	running := again(t, d)
	a, b := startPod(t, running, 10, 1500), startPod(t, running, 20, 1500)
	if err := running.Close(); err != nil {
		t.Fatal(err)
	}
	a.d, b.d = d, d // to read counters and to clean up
	a.ns.Run(t, "ip", "addr", "add", "10.9.0.99/32", "dev", "eth0")
	got := a.grew(t, func() {
		a.mustPing(t, b.Address, "-I", a.Address.String())
		netlab.MustNotPing(t, a.ns, b.Address.String(), "-I", "10.9.0.99")
	})
	if got[Peer].Packets != 3 || got[DropAddress].Packets == 0 {
		t.Errorf("%v, want 3 by %s and a dropped address", got, Peer)
	}
}

// Check notices if a program was detached, replaced, shadowed or deleted. Ensure
// repairs it.
func TestDetachedProgramsAreFoundAndHealed(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	strange := foreignProgram(t)
	key := bpf.Address(a.Address)
	for _, c := range []struct {
		name, problem string
		harm          func(*attachment)
	}{
		{"filter deleted", "not attached", func(at *attachment) {
			netlab.Run(t, "tc", "filter", "del", "dev", a.HostLink, string(at.hook))
		}},
		{"qdisc deleted", "not attached", func(*attachment) {
			netlab.Run(t, "tc", "qdisc", "del", "dev", a.HostLink, "clsact")
		}},
		{"replaced", `replaced by filter "strange"`, func(at *attachment) {
			l, err := d.links.LinkByName(a.HostLink)
			if err != nil {
				t.Fatal(err)
			}
			if err := at.on(l).SetFilter(FilterPriority, "strange", strange); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		for _, h := range hooks {
			c.harm(&attachment{d: d, link: a.HostLink, hook: h})
			if f := a.faults(t); len(f) == 0 || !strings.Contains(f[0].Problem, c.problem) {
				t.Errorf("%s, %s: faults %v, want %q", c.name, h, f, c.problem)
			}
			a.heal(t)
		}
	}
	for _, harm := range []func() error{
		func() error { return d.objects.Endpoints.Delete(key) },
		func() error { return d.objects.Attachments.Delete(indexOf(t, d, a.HostLink)) },
		func() error {
			return d.objects.Endpoints.Put(key, bpf.ProgramEndpoint{Ifindex: 1})
		},
	} {
		if err := harm(); err != nil {
			t.Fatal(err)
		}
		if f := a.faults(t); len(f) != 1 || f[0].Kind != KindEntry {
			t.Errorf("faults %v, want one of the entry", f)
		}
		a.heal(t)
	}
	if got := a.grew(t, func() { a.mustPing(t, b.Address) }); got[Peer].Packets != 3 {
		t.Errorf("healed: %v, want 3 by %s", got, Peer)
	}
}

// A link that was deleted and made again has no programs. Check reports this.
func TestLinkMadeAgain(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	netlab.Run(t, "ip", "link", "del", a.HostLink)
	if f := a.faults(t); len(f) != 1 {
		t.Errorf("faults %v, want one for a link that is gone", f)
	}
	a.addLink(t)
	if f := a.faults(t); len(f) != 3 {
		t.Errorf("faults %v, want three for another link", f)
	}
	a.heal(t)
	a.up(t)
	if got := a.grew(t, func() { a.mustPing(t, b.Address) }); got[Peer].Packets != 3 {
		t.Errorf("%v, want 3 by %s", got, Peer)
	}
}

// Remove works twice, and without the link. It does not touch a new endpoint with the
// same address.
func TestRemove(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a := startPod(t, d, 10, 1500)
	next := &livePod{Endpoint: pod("10.9.0.10", 1500), ns: netlab.New(t), d: d}
	next.addLink(t)
	next.heal(t)
	a.remove(t)
	next.healthy(t)
	next.remove(t)
	next.remove(t)
	if _, err := d.Counters(next.Address); !errors.Is(err, ErrNoEndpoint) {
		t.Errorf("counters after removal: %v, want %v", err, ErrNoEndpoint)
	}
	nothingLeft(t, d)
}

// If a pod's namespace vanishes, a new pod may get the same host link name. Objects of
// the old pod do not affect the new one, even if its link has no alias yet.
func TestSuccessorOfTheSameName(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	other := startPod(t, d, 30, 1500)
	for _, marked := range []bool{false, true} {
		a := startPod(t, d, 10, 1500)
		netlab.Run(t, "ip", "link", "del", a.HostLink)
		next := &livePod{Endpoint: pod("10.9.0.20", 1500), ns: netlab.New(t), d: d}
		next.HostLink = a.HostLink
		next.addLink(t)
		if marked {
			netlab.Run(t, "ip", "link", "set", next.HostLink, "alias", next.Generation.Alias())
		}
		t.Cleanup(func() { next.remove(t) })
		next.heal(t)
		next.up(t)
		if f, err := d.Check(a.Endpoint); err != nil || len(f) != 1 {
			t.Errorf("the endpoint that is gone: faults %v, %v, want that it has no link", f, err)
		}
		if err := d.Ensure(a.Endpoint); err == nil {
			t.Error("the programs of the endpoint that is gone are on its successor's link")
		}
		if err := d.Remove(a.Endpoint); err != nil {
			t.Error(err)
		}
		next.healthy(t)
		for _, h := range hooks {
			if n := programsOn(t, d, next.HostLink, h); len(n) != 1 {
				t.Errorf("%s has programs %v on %s, want one", next.HostLink, n, h)
			}
		}
		if got := next.grew(t, func() { next.mustPing(t, other.Address) }); got[Peer].Packets != 3 {
			t.Errorf("%v, want 3 by %s", got, Peer)
		}
		next.remove(t)
	}
	other.remove(t)
	nothingLeft(t, d)
}

// nothingLeft checks that the maps are empty.
func nothingLeft(t *testing.T, d *Datapath) {
	t.Helper()
	orphans, err := d.Orphans(func(string) bool { return false })
	if err != nil || len(orphans) > 0 {
		t.Errorf("left: %v, %v", orphans, err)
	}
}

// Entries without a record are found and removed. The others stay.
func TestOrphans(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	known := func(name string) bool { return name == b.HostLink }
	found, err := d.Orphans(known)
	if err != nil || len(found) != 1 {
		t.Fatalf("orphans %v, %v, want an entry", found, err)
	}
	netlab.Run(t, "ip", "link", "del", a.HostLink)
	if err := found[0].Remove(); err != nil {
		t.Fatal(err)
	}
	if found, err = d.Orphans(known); err != nil || len(found) > 0 {
		t.Errorf("orphans %v, %v after their removal", found, err)
	}
	b.healthy(t)
}

// If the daemon dies while it makes an endpoint, its objects are removed later.
func TestHalfMade(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	ep := pod("10.9.0.10", 1500)
	addLink(t, ep)
	at := bpf.ProgramAttachment{Addr: bpf.Address(ep.Address)}
	copy(at.Name[:], ep.HostLink)
	if err := d.objects.Attachments.Put(indexOf(t, d, ep.HostLink), at); err != nil {
		t.Fatal(err)
	}
	if err := d.Remove(ep); err != nil {
		t.Error(err)
	}
	nothingLeft(t, d)
}

// After an update to another build, there are new maps with all endpoints. Links run
// the new programs, and shared maps stay.
func TestAnotherBuildBefore(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	a.mustPing(t, b.Address)
	counted := a.counters(t)
	mark := filepath.Join(d.cfg.Dir, buildMark)
	if err := os.Rename(mark+bpf.Build(), mark+"other"); err != nil {
		t.Fatal(err)
	}
	next := again(t, d, a.Endpoint, b.Endpoint)
	a.d, b.d = next, next
	a.healthy(t)
	b.healthy(t)
	if err := d.objects.Endpoints.Delete(bpf.Address(a.Address)); err != nil { // in the old map
		t.Fatal(err)
	}
	a.mustPing(t, b.Address)
	if now := a.counters(t); now[Peer].Packets != counted[Peer].Packets+3 {
		t.Errorf("counted %v, before %v, want 3 more by %s", now, counted, Peer)
	}
	a.d, b.d = d, d // to clean up
}

// If the folder is not on a bpffs, Open mounts one.
func TestMountsBpffs(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "bpf", "mknet")
	t.Cleanup(func() { _, _ = netlab.Try("umount", dir) }) // after the purge
	d := open(t, Config{Dir: dir})
	if on, err := onBpffs(dir); err != nil || !on {
		t.Errorf("%s is on a bpffs: %v, %v", dir, on, err)
	}
	again(t, d)
}

func TestPurge(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	startPod(t, d, 10, 1500)
	if found, err := Purge(d.cfg.Dir); !found || err != nil {
		t.Errorf("purge: found %v, %v", found, err)
	}
	if _, err := os.Stat(d.cfg.Dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the folder of pins: %v, want it gone", err)
	}
	if found, err := Purge(d.cfg.Dir); found || err != nil {
		t.Errorf("second purge: found %v, %v, want nothing", found, err)
	}
}
