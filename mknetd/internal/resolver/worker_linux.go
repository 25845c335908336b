package resolver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sync/errgroup"

	"mknet/mknetd/internal/datapath/learned"
	"mknet/mknetd/internal/forwarder"
)

// WorkerName is the argv[0] with which main must call Work.
const WorkerName = "mknetd-names"

// The descriptors that a worker inherits.
const (
	fdParent = 3 + iota // orders come in, problems go out
	fdUDP
	fdTCP
	fdLock
	fdStub
	fdLearned
	fdNames
	fdConntrack
	fdOverflow
)

const (
	collectInterval = 30 * time.Second
	// drainTime limits the life of a worker whose parent has let it go.
	drainTime = forwarder.QueryTime + time.Second
)

// orders is the first message to a worker. Each later one is a list of servers.
type orders struct {
	Settings
	Secret learned.Secret
}

// Work gives up root and all files, and answers queries until its parent hangs up.
func Work() error {
	parent := os.NewFile(fdParent, "parent")
	fromParent := json.NewDecoder(parent)
	var o orders
	if err := fromParent.Decode(&o); err != nil {
		return fmt.Errorf("read the settings: %w", err)
	}
	g, err := openGate(o, reporter(parent))
	if err != nil {
		return err
	}
	inherited := os.NewFile(fdTCP, "tcp")
	listener, err := net.FileListener(inherited)
	if err := errors.Join(err, inherited.Close(), confine(o.Servers)); err != nil {
		return err
	}
	var servers atomic.Value
	f := &forwarder.Forwarder{Admit: g.admit, Rate: o.Rate, Silent: func() {
		g.report(Problem{Kind: Silent, Text: fmt.Sprint("no DNS server replies: ", servers.Load())})
	}}
	use := func(list []netip.AddrPort) { servers.Store(list); f.SetServers(list) }
	use(o.Servers)

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() { // ends with the process
		for list := []netip.AddrPort(nil); fromParent.Decode(&list) == nil; list = nil {
			use(list)
		}
		stop()
		time.Sleep(drainTime)
		os.Exit(0) // a TCP client does not read its replies
	}()
	all, ctx := errgroup.WithContext(ctx)
	all.Go(func() error { return f.ServeUDP(ctx, fdUDP) })
	all.Go(func() error { f.ServeTCP(ctx, listener); return nil })
	all.Go(func() error { g.collect(ctx); return nil })
	return all.Wait()
}

// reporter returns a function that never blocks, and that a guest cannot use to fill the log.
func reporter(parent *os.File) func(Problem) {
	sent := &recent{keep: RecentTime / 2}
	return func(p Problem) {
		if sent.add(p, false) {
			text, _ := json.Marshal(p) // it has only text
			_ = syscall.Sendto(int(parent.Fd()), append(text, '\n'), syscall.MSG_DONTWAIT|syscall.MSG_NOSIGNAL, nil)
		}
	}
}

// openGate needs root, because the eBPF library probes the kernel at the first use of a call.
func openGate(o orders, report func(Problem)) (*gate, error) {
	stub, err := ebpf.NewProgramFromFD(fdStub)
	inherit := func(fd int) *ebpf.Map {
		m, failed := ebpf.NewMapFromFD(fd)
		err = errors.Join(err, failed)
		return m
	}
	private, failed := newPrivacy(o.Pools)
	g := &gate{Settings: o.Settings, stub: stub, report: report}
	g.writer = &learned.Writer{
		Maps:        &learned.Maps{Learned: inherit(fdLearned), Names: inherit(fdNames), Secret: o.Secret},
		Connections: []*ebpf.Map{inherit(fdConntrack), inherit(fdOverflow)},
		Lock:        learned.Lock{File: os.NewFile(fdLock, "lock")},
		List:        g.list, IsPrivate: private.isPrivate, Overflow: g.overflow,
	}
	if err := errors.Join(err, failed); err != nil {
		return nil, err
	}
	return g, g.writer.Start()
}

func (g *gate) collect(ctx context.Context) {
	for {
		if err := g.writer.Collect(); err != nil {
			g.report(Problem{Kind: Broken, Text: err.Error()})
		}
		select {
		case <-ctx.Done():
			return
		case <-g.writer.Due():
		case <-time.After(collectInterval):
		}
	}
}
