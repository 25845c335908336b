// Package steering chooses the queue of a TUN for each packet, so that bulk traffic does not delay other flows.
// An eBPF program decides, and the pump tells it which packets have arrived. They share one table of flows.
//
// A TCP or UDP flow is judged by the bytes that it has waiting in the link, not by a rate. So the rules fit a
// link of any speed:
//
//  1. A flow begins in the latency queue.
//  2. It moves to the bulk queue when more than bulkBytes have come without a pause. A pause is a moment at
//     which all its packets have arrived.
//  3. Bare acknowledgements count as ackBytes each, and make no pause. So those of a download are bulk too.
//  4. It moves back at a pause, if it has had at most bulkBytes since the pause before.
//
// After step 4 no packet can overtake another. For step 2 the pump must watch [Table.Moves].
//
// Fragments, and IPv6 packets with options, are bulk. Other protocols, such as ICMP, never are.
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
)

// The table has one slot for each hash of a flow. Flows with the same slot count as one.
const (
	slotBits  = 12
	slots     = 1 << slotBits
	slotBytes = 16

	atFlow    = 0  // u32: the whole hash of the last packet's flow
	atLast    = 4  // u32: the fingerprint of the last packet
	atArrived = 8  // u32: the fingerprint of the last packet that has arrived; only the pump writes it
	atWaiting = 12 // u16: bytes since the last pause, at most bulkBytes + 1
	atQueue   = 14 // u8: of the last packet
	atUnsure  = 15 // u8: not 0 if the last fingerprint proves nothing

	// movesSlot follows the flows. It has one u32.
	movesSlot = slots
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
		MaxEntries: movesSlot + 1,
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
func (t *Table) Arrived(r Receipt) {
	var b [4]byte
	binary.NativeEndian.PutUint32(b[:], r.fingerprint)
	_, _ = t.memory.WriteAt(b[:], int64(r.slot)*slotBytes+atArrived) // each slot lies within the memory
}

// Moves returns how often a flow has moved to the bulk queue. The program counts a move before its packet is in
// that queue. The packet must not reach the peer before those that the latency queue has got until then.
func (t *Table) Moves() uint32 {
	var b [4]byte
	_, _ = t.memory.ReadAt(b[:], movesSlot*slotBytes) // it lies within the memory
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
