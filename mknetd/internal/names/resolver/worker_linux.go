package resolver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sync/errgroup"

	"mknet/internal/linux/confined"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/mknetd/internal/names/forwarder"
	"mknet/mknetd/internal/names/targets"
	"mknet/spec/allowlist"
)

// WorkerName is the argv[0] with which cli.Main calls Work.
const WorkerName = "mknetd-names"

// The descriptors that a worker inherits.
const (
	fdLock = confined.FirstDescriptor + iota
	fdStub
	fdLearned
	fdNames
	fdLookups
	fdConnections // several maps; then a UDP and a TCP socket for each family
)

const (
	collectInterval = 30 * time.Second
	// drainTime limits the life of a worker whose parent has let it go.
	drainTime = forwarder.QueryTime + time.Second
)

// orders is the first message to a worker. Each later one is a request.
type orders struct {
	Settings
	Secret                learned.Secret
	Connections, Families int // see fdConnections
}

// Work gives up root and all files, and answers queries until its parent hangs up.
func Work() error {
	fromParent := json.NewDecoder(os.Stdin)
	var o orders
	if err := fromParent.Decode(&o); err != nil {
		return fmt.Errorf("read the settings: %w", err)
	}
	g, err := openGate(o)
	if err != nil {
		return err
	}
	listeners, err := inheritListeners(o)
	lookups, failed := targets.Socket(os.NewFile(fdLookups, "lookups"))
	var ports []uint16
	for _, s := range o.Servers { // a changed resolv.conf brings no new port
		ports = append(ports, s.Port())
	}
	if err := errors.Join(err, failed, confined.Enter(ports...)); err != nil {
		return err
	}
	var queries tally
	f := &forwarder.Forwarder{Admit: g.admit, Rate: o.Rate, Count: queries.count}
	g.setServers(f, o.Servers, o.WereUp)

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	wanted := make(chan uint64, 1)
	go func() { // ends with the process
		for r := (request{}); fromParent.Decode(&r) == nil; r = (request{}) {
			if r.Servers != nil {
				g.setServers(f, r.Servers, f.WereUp())
			} else {
				wanted <- r.Report
			}
		}
		stop()
		time.Sleep(drainTime)
		os.Exit(0) // a TCP client does not read its replies
	}()
	all, ctx := errgroup.WithContext(ctx)
	for _, l := range listeners {
		all.Go(func() error { return f.ServeUDP(ctx, l.udp.(*net.UDPConn)) })
		all.Go(func() error { f.ServeTCP(ctx, l.tcp); return nil })
	}
	if len(o.Proxy) > 0 {
		s := sites{&g.Settings, f, g.privacy, allowlist.NewHosts(o.Hosts)}
		all.Go(func() error { s.serve(ctx, lookups); return nil })
	}
	all.Go(func() error { g.collect(ctx); return nil })
	all.Go(func() error { sendReports(ctx, wanted, f, g, &queries); return nil })
	return all.Wait()
}

func (g *gate) setServers(f *forwarder.Forwarder, servers, wereUp []netip.AddrPort) {
	f.SetServers(servers)
	if len(g.Proxy) > 0 {
		f.Probe(wereUp)
	}
}

// listener has the sockets of one family.
type listener struct {
	udp net.Conn
	tcp net.Listener
}

func inheritListeners(o orders) (all []listener, err error) {
	for i := range o.Families {
		fd := uintptr(fdConnections + o.Connections + 2*i)
		udpFile, tcpFile := os.NewFile(fd, "udp"), os.NewFile(fd+1, "tcp")
		udp, udpErr := net.FileConn(udpFile)
		tcp, tcpErr := net.FileListener(tcpFile)
		all, err = append(all, listener{udp, tcp}), errors.Join(err, udpErr, tcpErr, udpFile.Close(), tcpFile.Close())
	}
	return all, err
}

func sendReports(ctx context.Context, wanted <-chan uint64, f *forwarder.Forwarder, g *gate, queries *tally) {
	// If the parent hangs up, a write to os.Stdout would end the process with its last queries.
	toParent, found := json.NewEncoder(os.Stdin), &g.problems
	for number := uint64(0); ; {
		found.note(aboutRestore, g.writer.Restore())
		// Behind a proxy, a host can do without DNS.
		if servers := f.Silent(); servers != nil && (len(g.Proxy) == 0 || len(f.WereUp()) > 0) {
			found.add(aboutServers, Problem{Kind: Silent, Text: fmt.Sprint("no DNS server replies: ", servers)})
		} else {
			found.solve(aboutServers, netip.Addr{})
		}
		r := report{Number: number, Counts: queries.take(), WereUp: f.WereUp()}
		r.Current, r.Fresh = found.take()
		_ = toParent.Encode(r) // then the parent has let us go
		select {
		case <-ctx.Done():
			return
		case number = <-wanted:
		case <-time.After(reportInterval):
			number = 0
		}
	}
}

// openGate needs root, because the eBPF library probes the kernel at the first use of a call.
func openGate(o orders) (*gate, error) {
	stub, err := ebpf.NewProgramFromFD(fdStub)
	inherit := func(fd int) *ebpf.Map {
		m, failed := ebpf.NewMapFromFD(fd)
		err = errors.Join(err, failed)
		return m
	}
	private, failed := newPrivacy(o.Settings)
	g := &gate{Settings: o.Settings, stub: stub, privacy: private}
	g.writer = &learned.Writer{
		Maps: &learned.Maps{Learned: inherit(fdLearned), Names: inherit(fdNames), Secret: o.Secret},
		Lock: learned.Lock{File: os.NewFile(fdLock, "lock")},
		List: g.list, IsPrivate: private.isPrivate, Overflow: g.overflow,
	}
	for i := range o.Connections {
		g.writer.Connections = append(g.writer.Connections, inherit(fdConnections+i))
	}
	if err := errors.Join(err, failed); err != nil {
		return nil, err
	}
	_, _ = listed.Ask(stub, new(learned.Name), 0) // only for the probe
	return g, g.writer.Start()
}

func (g *gate) collect(ctx context.Context) {
	for {
		g.problems.note(aboutCollect, g.writer.Collect())
		select {
		case <-ctx.Done():
			return
		case <-g.writer.Due():
		case <-time.After(collectInterval):
		}
	}
}
