package repair

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// disk is a small file system for a test.
type disk struct{ dir string }

// newDisk mounts a file system of the given size on dir, until the test ends or calls
// unmount.
func newDisk(t *testing.T, dir, size string) *disk {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "mode=0700,size="+size); err != nil {
		t.Fatal(err)
	}
	d := &disk{dir}
	t.Cleanup(func() {
		if d.dir != "" {
			d.unmount(t)
		}
	})
	return d
}

func (d *disk) unmount(t *testing.T) {
	t.Helper()
	if err := unix.Unmount(d.dir, unix.MNT_DETACH); err != nil {
		t.Error(err)
	}
	d.dir = ""
}

// remount sets or clears MS_RDONLY.
func (d *disk) remount(t *testing.T, flags uintptr) {
	t.Helper()
	if err := unix.Mount("", d.dir, "", unix.MS_REMOUNT|flags, ""); err != nil {
		t.Fatal(err)
	}
}

// fill leaves only the given number of free pages. The returned function makes room again.
func (d *disk) fill(t *testing.T, pages int64) (empty func()) {
	t.Helper()
	f, err := os.Create(d.dir + "/filler")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	page := make([]byte, os.Getpagesize())
	var size int64
	for {
		n, err := f.Write(page)
		size += int64(n)
		if errors.Is(err, unix.ENOSPC) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Truncate(size - pages*int64(len(page))); err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		if err := os.Remove(d.dir + "/filler"); err != nil {
			t.Fatal(err)
		}
	}
}

// nothingOf fails the test if a failed ADD has left something.
func nothingOf(t *testing.T, n *node.Node, pod *netlab.Namespace, rules string) {
	t.Helper()
	n.WaitEmpty(t)
	if after := netlab.Ruleset(t); after != rules {
		t.Errorf("rules are left:\n%s", after)
	}
	if out := pod.Run(t, "ip", "-br", "link"); strings.Contains(out, "eth0") || strings.Contains(out, "mkhost") {
		t.Errorf("links are left:\n%s", out)
	}
}

// Full, read-only or damaged disks do not harm the endpoints.
func TestDiskFaults(t *testing.T) {
	n := node.New(t)
	n.InstallNetwork(t, nil)
	n.Run(t, "full cache", func(t *testing.T) { fullCache(t, n) })
	n.Run(t, "full queue", func(t *testing.T) { fullQueue(t, n) })
	n.Run(t, "read-only cache and queue", func(t *testing.T) { readOnlyCacheAndQueue(t, n) })
	n.Run(t, "full records", func(t *testing.T) { fullRecords(t, n) })
	n.Run(t, "records that cannot be written", func(t *testing.T) { unwritableRecords(t, n) })
	n.Run(t, "record that cannot be read", func(t *testing.T) { unreadableRecord(t, n) })
	n.DoctorSilent(t)
}

// The disk of mk-cni's cache is full before an ADD, or gets full during it.
func fullCache(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	before := netlab.Ruleset(t)
	cache := newDisk(t, n.Dir+"/cache", "64k")
	for _, c := range []struct {
		pages int64
		fault string
	}{
		{0, "cache disk full before an ADD"},
		{1, "cache disk full once mknetd has made the endpoint"},
	} {
		room := cache.fill(t, c.pages)
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "c1", Netns: pod.Path(), IfName: "eth0"})
		node.WantCode(t, err, 5, "no space left on device")
		if !strings.Contains(fmt.Sprint(err), cache.dir) {
			t.Errorf("the error names no file: %v", err)
		}
		nothingOf(t, n, pod, before)
		room()
		if names, err := filepath.Glob(cache.dir + "/[^.]*"); err != nil || len(names) != 0 {
			t.Errorf("the cache holds %v, %v", names, err)
		}
	}
	ep := n.Add(t, "c1", pod, "eth0")
	room := cache.fill(t, 0)
	n.DoctorNames(t, cache.dir, "no space left on device")
	if err := n.Check(t, ep); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	if err := n.Del(t, ep); err != nil {
		t.Errorf("DEL: %v", err)
	}
	node.Gone(t, ep)
	room()
}

// The disk of the queue is full while mknetd is stopped, so the DEL must fail.
func fullQueue(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	ep := n.Add(t, "c1", pod, "eth0")
	n.Stop(t)
	queue := newDisk(t, n.DeferredDir, "64k")
	room := queue.fill(t, 0)
	n.DoctorNames(t, queue.dir, "no space left on device")
	err := n.Del(t, ep)
	node.WantCode(t, err, 5, "cannot be queued")
	if !strings.Contains(fmt.Sprint(err), "no space left on device") {
		t.Errorf("DEL gives no reason: %v", err)
	}
	room()
	if err := n.Del(t, ep); err != nil {
		t.Errorf("DEL with room again: %v", err)
	}
	if got := n.Queued(t); got != 1 {
		t.Errorf("%d DELs are queued, want 1", got)
	}
	n.Start(t)
	n.WaitGone(t, ep)
}

// The disks of cache and queue become read-only while the node works.
func readOnlyCacheAndQueue(t *testing.T, n *node.Node) {
	pod, other := netlab.New(t), netlab.New(t)
	cache, queue := newDisk(t, n.Dir+"/cache", "64k"), newDisk(t, n.DeferredDir, "64k")
	kept := n.Add(t, "kept", pod, "eth0")
	before := netlab.Ruleset(t)
	cache.remount(t, unix.MS_RDONLY)
	n.DoctorNames(t, cache.dir, "read-only")
	_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "c1", Netns: other.Path(), IfName: "eth0"})
	node.WantCode(t, err, 5, "read-only file system")
	if left := n.List(t); len(left) != 1 || netlab.Ruleset(t) != before {
		t.Errorf("%d records after the ADD, want that of before; or its rules are left", len(left))
	}
	if err := n.Check(t, kept); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	n.Stop(t)
	queue.remount(t, unix.MS_RDONLY)
	n.DoctorNames(t, queue.dir, "read-only")
	err = n.Del(t, kept)
	node.WantCode(t, err, 5, "cannot be queued")
	if !strings.Contains(fmt.Sprint(err), "read-only file system") {
		t.Errorf("DEL gives no reason: %v", err)
	}
	n.Start(t)
	netlab.Eventually(t, node.Patience, func() error { return n.Del(t, kept) }) // the cache is still read-only
	n.WaitGone(t, kept)
	cache.remount(t, 0)
	queue.remount(t, 0)
	again := n.Add(t, "kept", pod, "eth0")
	if err := n.Del(t, again); err != nil {
		t.Errorf("DEL: %v", err)
	}
	n.WaitGone(t, again)
}

// The disk of the records gets full while mknetd runs.
func fullRecords(t *testing.T, n *node.Node) {
	n.Stop(t)
	disk := newDisk(t, n.Dir+"/state", "1m")
	n.Start(t)
	pod := netlab.New(t)
	kept, gone := n.Add(t, "kept", pod, "eth0"), n.Add(t, "gone", pod, "eth1")
	child := n.Boot(t, kept, "g1")
	room := disk.fill(t, 0)
	n.DoctorNames(t, "records cannot be written", "no space left on device")
	_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "c1", Netns: pod.Path(), IfName: "n1"})
	node.WantCode(t, err, 11, "no space left on device")
	if err := n.Check(t, kept); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	if err := n.Del(t, gone); err != nil {
		t.Errorf("DEL on the full disk: %v", err)
	}
	if left := n.List(t); len(left) != 1 {
		t.Errorf("%d records, want 1", len(left))
	}
	room()
	n.CheckRecords(t)
	again := n.Add(t, "again", pod, "again")
	if err := child.Shim.Stop(); err != nil {
		t.Error(err)
	}
	for _, ep := range []endpoint.Endpoint{again, kept} {
		if err := n.Del(t, ep); err != nil {
			t.Errorf("DEL: %v", err)
		}
	}
	n.WaitEmpty(t)
	n.Stop(t)
	disk.unmount(t)
}

// Every write fails. The test uses a file size limit (EFBIG) in place of a broken disk.
func unwritableRecords(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	kept := n.Add(t, "kept", pod, "eth0")
	child := n.Boot(t, kept, "g1")
	netlab.Run(t, "prlimit", "--pid", fmt.Sprint(n.DaemonPID()), "--fsize=0:unlimited")
	n.DoctorNames(t, "records cannot be written")
	_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "c1", Netns: pod.Path(), IfName: "n1"})
	node.WantCode(t, err, 11, "records cannot be written")
	_, err = n.CNI(t, node.Call{Verb: "STATUS"})
	node.WantCode(t, err, 50, "mknetd accepts no ADD now")
	if !strings.Contains(fmt.Sprint(err), "store-unwritable") {
		t.Errorf("STATUS names no cause: %v", err)
	}
	if err := n.Check(t, kept); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	netlab.Run(t, "prlimit", "--pid", fmt.Sprint(n.DaemonPID()), "--fsize=unlimited:unlimited")
	if _, err := n.CNI(t, node.Call{Verb: "STATUS"}); err != nil {
		t.Errorf("STATUS once records can be written: %v", err)
	}
	ep := n.Add(t, "c1", pod, "n1")
	if err := child.Shim.Stop(); err != nil {
		t.Error(err)
	}
	for _, ep := range []endpoint.Endpoint{ep, kept} {
		if err := n.Del(t, ep); err != nil {
			t.Errorf("DEL: %v", err)
		}
	}
}

// mknetd cannot read the record of an endpoint: its packets still pass, and DEL works.
func unreadableRecord(t *testing.T, n *node.Node) {
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	child := n.Boot(t, ep, "g1")
	n.Stop(t)
	file := n.Dir + "/state/endpoints/" + ep.Generation.String() + ".json"
	if err := os.WriteFile(file, []byte("garbage"), 0o600); err != nil {
		t.Fatal(err)
	}
	n.Start(t)
	if bad := n.Endpoint(t, ep.Generation); bad == nil || len(bad.Degraded) != 1 || !strings.Contains(bad.Degraded[0], file) {
		t.Errorf("the endpoint is shown as %+v, want it degraded with the file's name", bad)
	}
	n.DoctorNames(t, ep.Generation.Short())
	other := n.Add(t, "c2", netlab.New(t), "eth0")
	if other.Address == ep.Address {
		t.Errorf("another endpoint got the address %s", ep.Address)
	}
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	if err := child.Shim.Stop(); err != nil {
		t.Error(err)
	}
	for _, ep := range []endpoint.Endpoint{ep, other} {
		if err := n.Del(t, ep); err != nil {
			t.Errorf("DEL: %v", err)
		}
		node.Gone(t, ep)
	}
	n.WaitEmpty(t)
}
