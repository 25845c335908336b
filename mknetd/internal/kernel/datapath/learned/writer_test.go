package learned

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/tests/lab/suite"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func address(n int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(n >> 8), byte(n)}) }

// writers share small maps. Endpoint n has address(n).
func writers(t *testing.T, count int) (list []*Writer) {
	suite.Root(t)
	names, err := ebpf.NewMap(smallSpec("names"))
	must(t, err)
	learned, err := ebpf.NewMap(smallSpec("learned"))
	must(t, err)
	m, lock := &Maps{Names: names, Learned: learned}, t.TempDir()+"/lock"
	t.Cleanup(m.Close)
	for range count {
		file, err := os.Create(lock)
		must(t, err)
		t.Cleanup(func() { file.Close() })
		w := &Writer{
			Maps: m, Lock: Lock{File: file}, IsPrivate: func(netip.Addr) (bool, error) { return false, nil },
			List: func(n *Name) (Listing, error) { return Listing{Endpoint: uint64(n.Owner[15]), Listed: true}, nil },
		}
		must(t, w.Start())
		list = append(list, w)
	}
	return list
}

func (w *Writer) learn(endpoint int, text string, at int) error {
	return w.Learn(new(w.Secret.Name(address(endpoint), text)), Listing{Endpoint: uint64(endpoint)}, []netip.Addr{address(at)}, After(time.Hour))
}

func (w *Writer) knows(endpoint uint64, text string, at int) bool {
	e, _ := w.entry(Key{endpoint, address(at).As16()})
	id := w.Secret.Pattern(text)
	return slices.ContainsFunc(e.Names[:], func(s Slot) bool { return s.ID == id }) && w.Names.Lookup(NameKey{endpoint, id}, new(Name)) == nil
}

func TestFullMapsHarmOnlyTheLargestEndpoint(t *testing.T) {
	w := writers(t, 1)[0]
	must(t, w.learn(1, "early.test", 0))
	for i := range 2000 {
		must(t, w.learn(2, "many.test", i))
	}
	var err error
	for i := 0; err == nil; i++ {
		err = w.learn(2, fmt.Sprint(i, ".test"), 0)
	}
	if !errors.Is(err, ErrTooManyNames) || len(w.Due()) == 0 {
		t.Fatalf("a flood of names ends with %v, and %d calls for a Collect", err, len(w.Due()))
	}
	must(t, w.learn(1, "late.test", 1))
	must(t, w.learn(2, "many.test", 2000))
	must(t, w.Collect())
	must(t, w.learn(2, "again.test", 0))
	if !w.knows(1, "early.test", 0) || !w.knows(1, "late.test", 1) || w.knows(2, "many.test", 1) {
		t.Error("the wrong endpoint has made room")
	}
}

func TestTwoWritersLoseNoName(t *testing.T) {
	both := writers(t, 2)
	for at := range 900 {
		var writing sync.WaitGroup
		for i, w := range both {
			writing.Go(func() { _ = w.learn(1, fmt.Sprint(i), at) })
		}
		if writing.Wait(); !both[0].knows(1, "0", at) || !both[0].knows(1, "1", at) {
			t.Fatalf("address %d has lost a name", at)
		}
	}
}

// Each name leaves its address, and comes back while Collect takes it for unused.
func TestCollectSparesARevivedName(t *testing.T) {
	for count := 1; count <= 2; count++ {
		all := writers(t, count)
		w := all[count-1]
		for i := range 200 {
			must(t, w.learn(1, fmt.Sprint(i), 0))
		}
		collected := make(chan error)
		go func() { collected <- all[0].Collect() }()
		for i := range 200 {
			must(t, w.learn(1, fmt.Sprint(i), 1+i))
			time.Sleep(admissionTime / 200)
		}
		must(t, <-collected)
		for i := range 200 {
			if !w.knows(1, fmt.Sprint(i), 1+i) {
				t.Fatalf("%d writers: name %d is lost", count, i)
			}
		}
	}
}

func TestKilledWriterLeavesNoLock(t *testing.T) {
	both := writers(t, 2)
	must(t, errors.Join(unix.Flock(int(both[0].Lock.Fd()), unix.LOCK_EX), both[0].Lock.Close()))
	if must(t, both[1].learn(1, "a.test", 0)); !both[1].knows(1, "a.test", 0) || both[1].Lock.Others() {
		t.Error("the next writer has not taken over")
	}
}

func smallSpec(name string) *ebpf.MapSpec {
	spec := pins.Table[name].Spec.Copy()
	spec.MaxEntries = 1024
	return spec
}
