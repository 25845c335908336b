// Package steering chooses the queue of a TUN for each packet, so that bulk traffic does not delay other flows.
// An eBPF program decides, and the pump tells it which packets have arrived. They share one table of flows.
//
// A flow is judged by the bytes that it has waiting in the link, not by a rate. So the rules fit a link of any
// speed. A flow has a pause if all its packets have arrived: the peer has reported those of the bulk queue, and
// the pump has read those of the latency queue.
//
//  1. A flow begins in the latency queue.
//  2. It moves to the bulk queue when more than bulkBytes have come without a pause.
//  3. A bare acknowledgement counts as ackBytes, and no pause counts between two of them. So those of a download
//     are bulk too.
//  4. It moves back at a pause, unless it goes on with a transfer: a full packet follows more than bulkBytes.
//
// Step 4 keeps the flow's order, unless a repeated packet arrives in place of its twin. The program distrusts the
// twins that it sees. For step 2, the pump must watch [Table.Moves].
//
// Fragments, and IPv6 packets with options, are bulk. Other ICMP packets never are.
package steering

import (
	"encoding/binary"
	"fmt"
	"syscall"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

const (
	// bulkBytes has room for TCP's first window, a TLS handshake, or the reply to an API call.
	bulkBytes = 32 << 10
	ackBytes  = bulkBytes / 16
	// fullBytes is below the packets of any transfer. Those of QUIC have at least 1,228 bytes.
	fullBytes = 1200
)

// The table has one slot for each hash of a flow. Flows with the same slot count as one. A slot has no lock,
// because packets that two CPUs send at the same moment have no order.
const (
	slotBits  = 12
	slots     = 1 << slotBits
	slotBytes = 16

	atFlow    = 0  // u32: the whole hash of the last packet's flow
	atLast    = 4  // u32: the fingerprint of the last packet
	atArrived = 8  // u32: the fingerprint of the last packet that has arrived
	atWaiting = 12 // u16: bytes since the last pause, at most bulkBytes + 1
	atQueue   = 14 // u8: of the last packet
	atFlags   = 15 // u8: of the last packet

	flagBareAck = 1
	flagTwin    = 2 // its fingerprint may be that of another packet in the bulk queue
)

// One more slot follows those of the flows.
const (
	commonSlot = slots
	atMoves    = 0 // u32
	atWatched  = 4 // u32: not 0 while a pump keeps the flows in order
)

// Table is the pump's view of the flows of one TUN. Several goroutines may use it.
type Table struct{ memory *ebpf.Memory }

// Load returns a program for TUNSETSTEERINGEBPF, and its table. It needs Linux 5.5. Close the program.
func Load() (*ebpf.Program, *Table, error) {
	flows, err := ebpf.NewMap(&ebpf.MapSpec{
		Name:       "mknet_flows",
		Type:       ebpf.Array,
		KeySize:    4,
		ValueSize:  slotBytes,
		MaxEntries: commonSlot + 1,
		Flags:      unix.BPF_F_MMAPABLE,
	})
	if err != nil {
		return nil, nil, fmt.Errorf("map: %w", err)
	}
	defer flows.Close() // the program and the memory keep the map
	memory, err := flows.Memory()
	if err != nil {
		return nil, nil, fmt.Errorf("map: %w", err)
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name:         "mknet_steer",
		Type:         ebpf.SocketFilter,
		License:      "GPL",
		Instructions: instructions(flows.FD()),
	})
	if err != nil {
		return nil, nil, fmt.Errorf("program: %w", err)
	}
	return program, &Table{memory}, nil
}

// Arrived tells the program that a packet no longer waits, nor any earlier one of its flow.
func (t *Table) Arrived(r Receipt) { t.store(r.slot, atArrived, r.fingerprint) }

// Watch tells the program that a pump calls Arrived and Moves, until it calls the result. At other times all TCP
// is bulk, because a move could change a flow's order.
func (t *Table) Watch() (end func()) {
	t.store(commonSlot, atWatched, 1)
	return func() { t.store(commonSlot, atWatched, 0) }
}

func (t *Table) store(slot, at, value uint32) {
	var b [4]byte
	binary.NativeEndian.PutUint32(b[:], value)
	_, _ = t.memory.WriteAt(b[:], int64(slot*slotBytes+at)) // each slot lies within the memory
}

// Moves returns how often a flow has moved to the bulk queue. The program counts a move before its packet is in
// that queue. The packet must not reach the peer before those that the latency queue has got until then.
func (t *Table) Moves() uint32 {
	var b [4]byte
	_, _ = t.memory.ReadAt(b[:], commonSlot*slotBytes+atMoves) // it lies within the memory
	return binary.NativeEndian.Uint32(b[:])
}

// Conn is the descriptor of a steered TUN's first queue. It takes the table from package tun to package pump,
// so that neither needs an exported name for it.
type Conn struct {
	syscall.RawConn
	Table *Table
}

// TableOf returns the table of a [Conn], or nil.
func TableOf(raw syscall.RawConn) *Table {
	conn, _ := raw.(Conn)
	return conn.Table
}
