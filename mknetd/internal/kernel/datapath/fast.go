package datapath

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"

	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
)

// fastPath is the state of the key fastPath, see bpf/fast.c. Datapath.swapMu guards it.
type fastPath struct {
	stubs    []*ebpf.Program   // for an uplink's egress and ingress; none while the fast path is off
	readers  []*ringbuf.Reader // one for each family that is loaded
	timeouts []fastTimeouts    // the same
	servers  sync.WaitGroup
	uplinks  []string
	seen     map[string]string // what the last look at each uplink has found
	lacking  atomic.Bool       // see LacksFastPath; it is read without the lock
}

// fastTimeouts are the variables of bpf/fast.c with the lifetimes of the host's conntrack entries.
type fastTimeouts struct{ established, unacknowledged *ebpf.Variable }

// set copies the sysctls, which an operator may change at any time.
func (t fastTimeouts) set() error {
	established := min(tcpIdle().Milliseconds(), math.MaxInt32)
	unacknowledged := min(1000*int64(conntrack.Setting("tcp_timeout_unacknowledged", 300)), established)
	return errors.Join(t.established.Set(uint32(established)), t.unacknowledged.Set(uint32(unacknowledged)))
}

// followTimeouts gives the fast path the present timeouts of conntrack.
func (d *Datapath) followTimeouts() (err error) {
	d.swapMu.Lock()
	defer d.swapMu.Unlock()
	for _, t := range d.fast.timeouts {
		err = errors.Join(err, t.set())
	}
	return err
}

// LacksFastPath reports whether the key is on, but does not work on every uplink.
func (d *Datapath) LacksFastPath() bool { return d.fast.lacking.Load() }

// swapFastPathLocked replaces the fast path of the earlier process, or removes it. A failure stops no endpoint,
// because each packet can take the ordinary path.
func (d *Datapath) swapFastPathLocked() {
	var err error
	for family, f := range d.families() {
		if d.cfg.FastPath && err == nil && family == len(d.fast.readers) {
			err = d.loadFastPathLocked(f, uint32(family))
		}
	}
	if err != nil {
		d.cfg.Log.Error("no fast path; it needs CONFIG_DEBUG_INFO_BTF, also for modules", "err", err)
		d.fast.close()
		d.fast.lacking.Store(true)
	}
	if d.fast.stubs != nil {
		d.ensureUplinksLocked()
	} else if err := d.removeFastPath(); err != nil {
		d.cfg.Log.Error("cannot remove the fast path", "err", err)
	}
}

// removeFastPath ends the leases first. FAST_LEAVES goes last, so that the next mknetd repeats all after a crash.
func (d *Datapath) removeFastPath() error {
	const last = uint32(bpf.ProgramFastSlotFAST_LEAVES)
	programs := d.objects.FastPrograms
	found, err := lookup(programs, last, new(uint32))
	if !found {
		return err
	}
	for slot := range last {
		err = errors.Join(err, remove(programs, slot))
	}
	return errors.Join(err, withdrawFromUplinks(), remove(programs, last+1), remove(programs, last))
}

// loadFastPathLocked loads the programs of a family, and puts them into its places.
func (d *Datapath) loadFastPathLocked(f endpoint.Family, family uint32) error {
	spec, err := bpf.LoadFast()
	if err != nil {
		return fmt.Errorf("read the objects: %w", err)
	}
	if err := errors.Join(setFamily(spec, f), spec.Variables["has_proxy"].Set(len(d.cfg.Proxy) > 0)); err != nil {
		return err
	}
	all, err := d.pins.For(spec, f)
	if err != nil {
		return err
	}
	all[".data"] = d.variables[".data"] // tcp_idle
	var o struct {
		bpf.FastPrograms
		Requests       *ebpf.Map      `ebpf:"fast_requests"`
		Established    *ebpf.Variable `ebpf:"established_ms"`
		Unacknowledged *ebpf.Variable `ebpf:"unacknowledged_ms"`
	}
	if err := loadPrograms(spec, &o, &ebpf.CollectionOptions{MapReplacements: all}); err != nil {
		return err
	}
	defer o.Close()
	defer o.Requests.Close() // the reader's mapping keeps it open
	timeouts := fastTimeouts{o.Established, o.Unacknowledged}
	if err := timeouts.set(); err != nil {
		return err
	}
	d.fast.timeouts = append(d.fast.timeouts, timeouts)
	reader, err := ringbuf.NewReader(o.Requests)
	if err != nil {
		return fmt.Errorf("map fast_requests: %w", err)
	}
	d.fast.readers = append(d.fast.readers, reader)
	d.fast.servers.Go(func() { d.serveRequests(reader) })
	if f == endpoint.IPv4 {
		d.fast.stubs = []*ebpf.Program{o.UplinkOutStub, o.UplinkInStub}
		o.UplinkOutStub, o.UplinkInStub = nil, nil // they stay open
	}
	programs := d.objects.FastPrograms
	return errors.Join(
		programs.Put(uint32(bpf.ProgramFastSlotFAST_LEAVES)+family, o.FastLeaves),
		programs.Put(uint32(bpf.ProgramFastSlotFAST_DELIVERED)+family, o.FastDelivered),
		programs.Put(uint32(bpf.ProgramFastSlotFAST_ARRIVED)+family, o.FastArrived),
		programs.Put(uint32(bpf.ProgramFastSlotFAST_SENT)+family, o.FastSent),
	)
}

// serveRequests makes the conntrack entries of flows liberal, until the reader is closed. No program can do
// that, and none grants a lease before it sees the flag. So a lost request only keeps a flow on the ordinary path.
func (d *Datapath) serveRequests(reader *ringbuf.Reader) {
	const batch, pause = 64, 10 * time.Millisecond // so that no endpoint can keep mknetd busy
	var request ringbuf.Record
	var warn sync.Once
	for served := 1; reader.ReadInto(&request) == nil; served++ {
		if err := conntrack.MakeLiberal(requestedFlow(request.RawSample)); err != nil {
			warn.Do(func() { d.cfg.Log.Warn("a flow cannot take the fast path", "err", err) })
		}
		if served%batch == 0 {
			time.Sleep(pause)
		}
	}
}

// requestedFlow reads a struct ends or ends6.
func requestedFlow(b []byte) (from, to netip.AddrPort) {
	addresses, ports := b[:len(b)-4], b[len(b)-4:]
	source, _ := netip.AddrFromSlice(addresses[:len(addresses)/2])
	destination, _ := netip.AddrFromSlice(addresses[len(addresses)/2:])
	from = netip.AddrPortFrom(source, binary.BigEndian.Uint16(ports))
	return from, netip.AddrPortFrom(destination, binary.BigEndian.Uint16(ports[2:]))
}

// close ends the servers. The programs go on.
func (p *fastPath) close() {
	for _, reader := range p.readers {
		_ = reader.Close() // it only has descriptors
	}
	for _, stub := range p.stubs {
		stub.Close()
	}
	p.servers.Wait()
	p.readers, p.stubs = nil, nil
	p.timeouts = nil
}
