package tun

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"mknet/spec/pump"
)

// errNoSteering: the kernel has no TUNSETSTEERINGEBPF or no BPF, or does not allow them.
var errNoSteering = errors.New("the kernel has no steering programs for TUN")

// A UDP flow becomes bulk with its first datagram of more than bulkUDPBytes (IP total
// length). DNS, NTP, games and the acknowledgements of QUIC stay below.
const (
	bulkUDPBytes = 600
	bulkFlows    = 4096 // remembered bulk UDP flows; the kernel drops the least recently used
)

// Steer makes the device put bulk traffic into queue 0: all TCP, fragments, and UDP flows
// with large datagrams. Everything else goes into queue 1. A flow moves from queue 1 to
// queue 0 at most once, so that its packets keep their order.
//
// It returns the queues to use: only the first if the kernel cannot steer. The program
// stays with the device.
func Steer(queues []*Queue) ([]*Queue, error) {
	if len(queues) < 2 {
		return queues, nil
	}
	err := queues[0].steer()
	if !errors.Is(err, errNoSteering) {
		return queues, err
	}
	return queues[:1], CloseAll(queues[1:])
}

func (q *Queue) steer() error {
	flows, err := ebpf.NewMap(&ebpf.MapSpec{
		Name: "mknet_bulk", Type: ebpf.LRUHash, KeySize: 12, ValueSize: 4, MaxEntries: bulkFlows,
	})
	if err != nil {
		return fmt.Errorf("%w: map: %w", errNoSteering, err)
	}
	defer flows.Close() // the program keeps the map
	prog, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "mknet_steer", Type: ebpf.SocketFilter, License: "GPL", Instructions: steering(flows.FD()),
	})
	if err != nil {
		return fmt.Errorf("%w: program: %w", errNoSteering, err)
	}
	defer prog.Close() // the device keeps the program
	err = q.control("steering", func(fd int) error {
		return unix.IoctlSetPointerInt(fd, unix.TUNSETSTEERINGEBPF, prog.FD())
	})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOTTY) {
		return errNoSteering
	}
	return err
}

// steering returns the program. It gets a socket buffer with the IP header first, and
// returns the index of the queue. A load beyond the packet ends the program with 0
// (Documentation/bpf/classic_vs_extended.rst).
//
// A flow is named by source, destination and both ports. An IPv6 address is folded to 32 bits,
// because a collision only picks the lane. Packets with IP options or extension headers are
// rare, so they count as bulk.
func steering(flows int) asm.Instructions {
	const keyAt, valueAt = -16, -4 // on the stack
	fold := func(address int32, to int16) asm.Instructions {
		all := asm.Instructions{asm.Mov.Imm(asm.R7, 0)}
		for word := range int32(4) {
			all = append(all, asm.LoadAbs(address+4*word, asm.Word), asm.Xor.Reg(asm.R7, asm.R0))
		}
		return append(all, asm.StoreMem(asm.RFP, to, asm.R7, asm.Word))
	}
	return slices.Concat(asm.Instructions{
		asm.Mov.Reg(asm.R6, asm.R1), // LoadAbs needs the context there

		asm.LoadAbs(0, asm.Byte),
		asm.JEq.Imm(asm.R0, 0x45, "ipv4"),
		asm.RSh.Imm(asm.R0, 4),
		asm.JEq.Imm(asm.R0, 4, "bulk"), // has options
		asm.JNE.Imm(asm.R0, 6, "latency"),

		asm.LoadAbs(6, asm.Byte),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_TCP, "bulk"),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_FRAGMENT, "bulk"),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_HOPOPTS, "bulk"),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_DSTOPTS, "bulk"),
		asm.JNE.Imm(asm.R0, unix.IPPROTO_UDP, "latency"),
	}, fold(8, keyAt), fold(24, keyAt+4), asm.Instructions{
		asm.LoadAbs(40, asm.Word),
		asm.StoreMem(asm.RFP, keyAt+8, asm.R0, asm.Word),
		asm.LoadAbs(4, asm.Half),
		asm.Add.Imm(asm.R0, 40),
		asm.Ja.Label("udp"),

		asm.LoadAbs(9, asm.Byte).WithSymbol("ipv4"),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_TCP, "bulk"),
		asm.JNE.Imm(asm.R0, unix.IPPROTO_UDP, "latency"),
		asm.LoadAbs(6, asm.Half),
		asm.And.Imm(asm.R0, 0x3fff),
		asm.JNE.Imm(asm.R0, 0, "bulk"), // a fragment

		asm.LoadAbs(12, asm.Word),
		asm.StoreMem(asm.RFP, keyAt, asm.R0, asm.Word),
		asm.LoadAbs(16, asm.Word),
		asm.StoreMem(asm.RFP, keyAt+4, asm.R0, asm.Word),
		asm.LoadAbs(20, asm.Word),
		asm.StoreMem(asm.RFP, keyAt+8, asm.R0, asm.Word),
		asm.LoadAbs(2, asm.Half),

		asm.Mov.Reg(asm.R7, asm.R0).WithSymbol("udp"), // IP total length

		asm.LoadMapPtr(asm.R1, flows),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, keyAt),
		asm.FnMapLookupElem.Call(),
		asm.JNE.Imm(asm.R0, 0, "bulk"),
		asm.JLE.Imm(asm.R7, bulkUDPBytes, "latency"),

		asm.StoreImm(asm.RFP, valueAt, 1, asm.Word),
		asm.LoadMapPtr(asm.R1, flows),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, keyAt),
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, valueAt),
		asm.Mov.Imm(asm.R4, 0),     // BPF_ANY
		asm.FnMapUpdateElem.Call(), // a full map drops its oldest flow
		asm.Ja.Label("bulk"),

		asm.Mov.Imm(asm.R0, pump.LaneBulk).WithSymbol("bulk"),
		asm.Return(),
		asm.Mov.Imm(asm.R0, pump.LaneLatency).WithSymbol("latency"),
		asm.Return(),
	})
}
