// Package model plays the vsock transport of Multikernel Linux, with its defects, for
// unchanged programs. Kernel.Start runs a program and answers its AF_VSOCK system calls; none
// of them reaches the real kernel. A message that would panic a kernel fails the test.
//
// socket_test.go lists the behaviour call by call, as it was observed on two versions of
// net/vmw_vsock/mk_transport.c. Only non-blocking sockets are modelled.
package model

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Sizes of the message layer.
const (
	MessageBytes = 4028
	RingSlots    = 63 // of each receiver, for all its senders together
)

// drainDelay is the time from the first message in a ring until the receiver empties it.
const drainDelay = time.Millisecond

// Version is a version of the kernel.
type Version struct {
	Name       string
	Resets     bool // it answers a message for an unbound port with a reset
	FreesPorts bool // close removes a socket that has a transport from the kernel's tables
}

// The versions that were observed.
var (
	Upstream = Version{Name: "upstream"}                             // multikernel/linux 4450912
	Fork     = Version{Name: "fork", Resets: true, FreesPorts: true} // nickolaev/linux 4cdb139
)

// LaterUpstream is multikernel/linux 1459723. It follows the source, and was not observed.
var LaterUpstream = Version{Name: "later upstream", Resets: true}

// Mainline is an ordinary Linux, which does not know the transport.
var Mainline = Version{Name: "mainline"}

// Op is the type of a message.
type Op int

// The types.
const (
	Request Op = iota
	Response
	Data
	Shutdown
	Reset
)

// Addr is a vsock address. The CID is the ID of an instance; the host has 0.
type Addr struct{ CID, Port uint32 }

// Message takes one slot of a ring.
type Message struct {
	Op       Op
	From, To Addr
	Bytes    []byte
}

// Reporter gets the panics of kernels. A *testing.T is one.
type Reporter interface {
	Errorf(format string, args ...any)
}

// Machine is a host with its children.
type Machine struct {
	version Version
	report  Reporter

	mu      sync.Mutex // guards all kernels and sockets
	kernels map[uint32]*Kernel
}

// New returns a machine without kernels.
func New(report Reporter, v Version) *Machine {
	return &Machine{version: v, report: report, kernels: map[uint32]*Kernel{}}
}

// Kernel is the host or a child.
type Kernel struct {
	m      *Machine
	cid    uint32
	booted time.Time

	ring     []Message
	stalled  bool
	noModule bool
	tamper   func(Message) []Message
	counts   Counts

	bound     map[uint32]*socket  // by port
	connected map[[2]Addr]*socket // by local and remote address; the kernel forgets to add a dialler
	lastPort  uint32
}

// Counts are events of one kernel.
type Counts struct {
	Dials           int // sockets that have tried to connect
	PrivilegedDials int // those with a port below 1024
	RingFull        int // messages for this kernel that found no slot
	ListenerResets  int // resets that hit a listener
	LateMessages    int // data that reached a listener
}

// Boot adds a kernel that has run for a long time.
func (m *Machine) Boot(cid uint32) *Kernel {
	k := &Kernel{m: m, cid: cid}
	defer k.lock()()
	k.forget(time.Now().Add(-time.Hour))
	m.kernels[cid] = k
	return k
}

func (k *Kernel) lock() (unlock func()) {
	k.m.mu.Lock()
	return k.m.mu.Unlock
}

// Reboot forgets all sockets and tells no peer. Kill the kernel's programs afterwards.
func (k *Kernel) Reboot() {
	defer k.lock()()
	k.forget(time.Now())
}

func (k *Kernel) forget(booted time.Time) {
	k.booted, k.ring, k.lastPort = booted, nil, 40000
	k.bound, k.connected = map[uint32]*socket{}, map[[2]Addr]*socket{}
}

// SetModule loads or unloads mk_transport.
func (k *Kernel) SetModule(loaded bool) {
	defer k.lock()()
	k.noModule = !loaded
}

// Tamper lets f replace each message for this kernel by any number of messages. nil ends
// that. f must not call the model.
func (k *Kernel) Tamper(f func(Message) []Message) {
	defer k.lock()()
	k.tamper = f
}

// Stall stops the kernel from emptying its ring until Resume.
func (k *Kernel) Stall() {
	defer k.lock()()
	k.stalled = true
}

// Fill is like Stall, and takes all free slots as other children would.
func (k *Kernel) Fill() {
	defer k.lock()()
	k.stalled = true
	for len(k.ring) < RingSlots {
		k.ring = append(k.ring, Message{Op: Reset})
	}
}

// Resume ends Stall and Fill.
func (k *Kernel) Resume() {
	defer k.lock()()
	k.stalled = false
	k.drain()
}

// Counts returns the events so far.
func (k *Kernel) Counts() Counts {
	defer k.lock()()
	return k.counts
}

// Listens reports whether a socket listens on the port.
func (k *Kernel) Listens(port uint32) bool {
	defer k.lock()()
	return k.bound[port] != nil && k.bound[port].state == listening
}

// send puts a message into the ring of its receiver.
func (m *Machine) send(msg Message) error {
	k := m.kernels[msg.To.CID]
	switch {
	case k == nil:
		return unix.EINVAL
	case len(k.ring) == RingSlots:
		k.counts.RingFull++
		return unix.ENOSPC
	case len(k.ring) == 0:
		time.AfterFunc(drainDelay, func() {
			defer k.lock()()
			k.drain()
		})
	}
	k.ring = append(k.ring, msg)
	return nil
}
