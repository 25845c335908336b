// Package model plays the vsock transport of Multikernel Linux, with its defects, for
// unchanged programs. Kernel.Start runs a program and answers its AF_VSOCK system calls; none
// of them reaches the real kernel. A message that would panic a kernel fails the test.
//
// socket_test.go lists the behaviour call by call, as it was observed on the code of
// net/vmw_vsock/mk_transport.c. Only non-blocking sockets are modelled.
package model

import (
	"cmp"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Sizes of the message layer.
const (
	MessageBytes = 4028
	RingSlots    = 63 // of each receiver; see Version.OwnRings
)

// drainDelay is the time from the first message in a ring until the receiver empties it.
const drainDelay = time.Millisecond

// Version is a version of the kernel.
type Version struct {
	Name       string
	Resets     bool       // it answers a message for an unbound port with a reset
	FreesPorts bool       // close removes a socket that has a transport from the kernel's tables
	OwnRings   bool       // each sender has its own ring; else all share that of the receiver
	Stopped    unix.Errno // of a send to a stopped instance; default EHOSTDOWN
	QueueBytes int        // limits the unread bytes of all sockets together; 0: no limit
}

// The releases. tests/slow/multikernel/README.md says which code stood in for each.
var (
	MK2 = Version{Name: "v7.0-mk2"}
	MK3 = Version{Name: "v7.0-mk3", Resets: true, Stopped: unix.ESHUTDOWN}
	MK4 = Version{Name: "v7.0-mk4", Resets: true, FreesPorts: true}
	MK5 = Version{Name: "v7.0-mk5", Resets: true, FreesPorts: true, OwnRings: true}
)

// Kernels that are no release.
var (
	// PatchedMK2 is the kernel of the runtime multikernel-linux-expt.
	PatchedMK2 = Version{Name: "patched v7.0-mk2", FreesPorts: true}
	// OneQueue has the receive queue of the branch with commit 4dbd5f3, which drops silently.
	OneQueue = Version{Name: "one queue", Resets: true, FreesPorts: true, QueueBytes: 256 << 10}
)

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

	ring        []Message
	stalled     bool
	filled      bool
	stopped     bool
	quick       bool
	unreadBytes int
	noModule    bool
	tamper      func(Message) []Message
	counts      Counts

	bound     map[uint32]*socket  // by port
	connected map[[2]Addr]*socket // by local and remote address; the kernel forgets to add a dialler
	lastPort  uint32
}

// Counts are events of one kernel.
type Counts struct {
	Dials           int // sockets that have tried to connect
	PrivilegedDials int // those with a port below 1024
	RingFull        int // messages for this kernel that found no slot
	FailedSends     int // of this kernel, which logs an error for each
	QueueFull       int // data that was dropped at Version.QueueBytes
	ListenerResets  int // resets that hit a listener
	LateMessages    int // data that reached a listener
	SavedReads      int // messages that a program read without a call of their own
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

// Stop halts the instance until Reboot. It keeps its ID.
func (k *Kernel) Stop() {
	defer k.lock()()
	k.forget(time.Now())
	k.stopped = true
}

// AnswerAtOnce makes this kernel answer a dial before the dialler's connect returns. The real
// one does that now and then.
func (k *Kernel) AnswerAtOnce() {
	defer k.lock()()
	k.quick = true
}

// Reboot forgets all sockets and tells no peer. Kill the kernel's programs afterwards.
func (k *Kernel) Reboot() {
	defer k.lock()()
	k.forget(time.Now())
}

func (k *Kernel) forget(booted time.Time) {
	k.booted, k.ring, k.lastPort = booted, nil, 40000
	k.filled, k.stopped, k.unreadBytes = false, false, 0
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
	k.stalled, k.filled = true, true
}

// Resume ends Stall and Fill.
func (k *Kernel) Resume() {
	defer k.lock()()
	k.stalled, k.filled = false, false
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
func (m *Machine) send(msg Message) (err error) {
	defer func() {
		if err != nil {
			m.kernels[msg.From.CID].counts.FailedSends++
		}
	}()
	k := m.kernels[msg.To.CID]
	switch {
	case k == nil, msg.To.CID == msg.From.CID:
		return unix.EINVAL
	case k.stopped:
		return cmp.Or(m.version.Stopped, unix.EHOSTDOWN)
	case k.ringFull(msg.From.CID):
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

// ringFull reports whether a sender finds no slot.
func (k *Kernel) ringFull(sender uint32) bool {
	used := 0
	for _, msg := range k.ring {
		if !k.m.version.OwnRings || msg.From.CID == sender {
			used++
		}
	}
	return k.filled || used == RingSlots
}
