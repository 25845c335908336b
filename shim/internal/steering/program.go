package steering

import (
	"slices"

	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"mknet/spec/pump"
)

// Bits of the fragment fields (RFC 791, RFC 8200), and of TCP's flags.
const (
	moreFragments4  = 0x2000
	fragmentOffset4 = 0x1fff
	fragmentOffset6 = 0xfff8

	tcpACK      = 0x10
	tcpControls = 0x17 // ACK, RST, SYN and FIN
)

// Registers that keep their value across loads from the packet, and across calls.
const (
	skb         = asm.R6 // LoadAbs and LoadInd need it there
	flow        = asm.R7 // the hash
	fingerprint = asm.R8
	offset      = asm.R9 // of the transport header
)

// Offsets on the stack.
const (
	key        = -8
	protocol   = -16
	isFragment = -24
	newFlags   = -32
)

// skbLength is the offset of len in struct __sk_buff.
const skbLength = 0

// instructions returns the program. It gets a socket buffer with the IP header first, and returns the index of
// the queue. A load beyond the packet ends it with 0 (Documentation/bpf/classic_vs_extended.rst).
func instructions(table int) asm.Instructions {
	ends := asm.Instructions{
		asm.Mov.Imm(asm.R0, pump.LaneBulk).WithSymbol("bulk"),
		asm.Return(),
		asm.Mov.Imm(asm.R0, pump.LaneLatency).WithSymbol("latency"),
		asm.Return(),
	}
	return slices.Concat(parseIP(), hashFlow(), takeFingerprint(), findSlots(table), chooseQueue(), updateSlot(), ends)
}

// mixInto is mix, with the word in R0.
func mixInto(hash asm.Register) asm.Instructions {
	return asm.Instructions{asm.Add.Reg32(hash, asm.R0), asm.Mul.Imm32(hash, scatter)}
}

func mixAddresses(from, to int32) (all asm.Instructions) {
	for at := from; at < to; at += 4 {
		all = append(all, asm.LoadAbs(at, asm.Word))
		all = append(all, mixInto(flow)...)
	}
	return all
}

// parseIP hashes the addresses, and sets offset and isFragment. It leaves the protocol in R0.
func parseIP() asm.Instructions {
	return slices.Concat(asm.Instructions{
		asm.Mov.Reg(skb, asm.R1),
		asm.Mov.Imm(flow, 0),
		asm.StoreMem(asm.RFP, isFragment, flow, asm.DWord),
		asm.StoreMem(asm.RFP, newFlags, flow, asm.DWord),
		asm.LoadAbs(0, asm.Byte),
		asm.Mov.Reg(offset, asm.R0),
		asm.RSh.Imm(asm.R0, 4),
		asm.JEq.Imm(asm.R0, 4, "ipv4"),
		asm.JNE.Imm(asm.R0, 6, "latency"),
	}, mixAddresses(8, 40), asm.Instructions{
		asm.Mov.Imm(offset, 40),
		asm.LoadAbs(6, asm.Byte),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_HOPOPTS, "bulk"),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_DSTOPTS, "bulk"),
		asm.JNE.Imm(asm.R0, unix.IPPROTO_FRAGMENT, "transport"),
		asm.Mov.Imm(offset, 48),
		asm.StoreMem(asm.RFP, isFragment, offset, asm.DWord),
		asm.LoadAbs(42, asm.Half),
		asm.JSet.Imm(asm.R0, fragmentOffset6, "bulk"), // only the first fragment has ports
		asm.LoadAbs(40, asm.Byte),
		asm.Ja.Label("transport"),

		asm.And.Imm(offset, 15).WithSymbol("ipv4"),
		asm.LSh.Imm(offset, 2),
	}, mixAddresses(12, 20), asm.Instructions{
		asm.LoadAbs(6, asm.Half),
		asm.JSet.Imm(asm.R0, fragmentOffset4, "bulk"),
		asm.And.Imm(asm.R0, moreFragments4),
		asm.StoreMem(asm.RFP, isFragment, asm.R0, asm.DWord),
		asm.LoadAbs(9, asm.Byte),
	})
}

// hashFlow completes the hash with protocol and ports, and sets protocol. It ends the program for ICMP.
func hashFlow() asm.Instructions {
	return slices.Concat(asm.Instructions{
		asm.JEq.Imm(asm.R0, unix.IPPROTO_ICMP, "icmp").WithSymbol("transport"),
		asm.JNE.Imm(asm.R0, unix.IPPROTO_ICMPV6, "flow"),
		asm.LoadMem(asm.R0, asm.RFP, isFragment, asm.DWord).WithSymbol("icmp"),
		asm.JNE.Imm(asm.R0, 0, "bulk"),
		asm.Ja.Label("latency"),

		asm.StoreMem(asm.RFP, protocol, asm.R0, asm.DWord).WithSymbol("flow"),
	}, mixInto(flow), asm.Instructions{
		asm.JEq.Imm(asm.R0, unix.IPPROTO_TCP, "ports"),
		asm.JNE.Imm(asm.R0, unix.IPPROTO_UDP, "hashed"),
		asm.LoadInd(asm.R0, offset, 0, asm.Word).WithSymbol("ports"),
		asm.Add.Reg32(flow, asm.R0),
		asm.Mul.Imm32(flow, scatter).WithSymbol("hashed"),
	})
}

// takeFingerprint calculates it as ReceiptOf does, and sets flagBareAck.
func takeFingerprint() asm.Instructions {
	const payloadBytes = asm.R1
	return slices.Concat(asm.Instructions{
		asm.Mov.Reg(fingerprint, flow),
		asm.LoadMem(asm.R0, asm.RFP, protocol, asm.DWord),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_TCP, "tcp"),
		asm.LoadMem(offset, skb, skbLength, asm.Word),
		asm.Sub.Imm(offset, 12), // so that the last words have the places of TCP's numbers
		asm.Ja.Label("words"),

		asm.LoadInd(asm.R0, offset, 12, asm.Half).WithSymbol("tcp"), // the header's length and the flags
		asm.Mov.Reg(asm.R2, asm.R0),
		asm.RSh.Imm(asm.R2, 12),
		asm.LSh.Imm(asm.R2, 2),
		asm.LoadMem(payloadBytes, skb, skbLength, asm.Word),
		asm.Sub.Reg(payloadBytes, offset),
		asm.Sub.Reg(payloadBytes, asm.R2),
		asm.Add.Reg32(fingerprint, payloadBytes),
		asm.JNE.Imm(payloadBytes, 0, "words"),
		asm.And.Imm(asm.R0, tcpControls),
		asm.JNE.Imm(asm.R0, tcpACK, "words"),
		asm.Mov.Imm(asm.R0, flagBareAck),
		asm.StoreMem(asm.RFP, newFlags, asm.R0, asm.DWord),

		asm.LoadInd(asm.R0, offset, 4, asm.Word).WithSymbol("words"),
	}, mixInto(fingerprint), asm.Instructions{
		asm.LoadInd(asm.R0, offset, 8, asm.Word),
	}, mixInto(fingerprint))
}

// lookUp finds the slot with the index in R1, and leaves it in R0.
func lookUp(table int) asm.Instructions {
	return asm.Instructions{
		asm.StoreMem(asm.RFP, key, asm.R1, asm.Word),
		asm.LoadMapPtr(asm.R1, table),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, key),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "bulk"), // an array has each slot, but the verifier does not know that
	}
}

// Registers after findSlots, which makes the last call.
const (
	slot    = asm.R0
	flags   = asm.R1 // of this packet
	last    = asm.R2
	waiting = asm.R3
	queue   = asm.R4
	scratch = asm.R5
	common  = asm.R9
)

// findSlots sets the registers above.
func findSlots(table int) asm.Instructions {
	return slices.Concat(asm.Instructions{
		asm.Mov.Imm(asm.R1, commonSlot),
	}, lookUp(table), asm.Instructions{
		asm.Mov.Reg(common, asm.R0),
		asm.Mov.Reg(asm.R1, flow),
		asm.RSh.Imm32(asm.R1, 32-slotBits),
	}, lookUp(table), asm.Instructions{
		asm.LoadMem(flags, asm.RFP, newFlags, asm.DWord),
		asm.LoadMem(last, slot, atLast, asm.Word),
		asm.LoadMem(waiting, slot, atWaiting, asm.Half),
		asm.LoadMem(queue, slot, atQueue, asm.Byte),
	})
}

// chooseQueue applies the rules of the package comment to waiting and queue.
func chooseQueue() asm.Instructions {
	return asm.Instructions{
		// Is there a pause?
		asm.LoadMem(scratch, slot, atFlags, asm.Byte),
		asm.JSet.Imm(scratch, flagTwin, "count"),
		asm.JSet.Reg(scratch, flags, "count"), // two bare acknowledgements
		asm.LoadMem(scratch, slot, atArrived, asm.Word),
		asm.JNE.Reg(scratch, last, "count"),

		// Does the flow go on with a transfer?
		asm.LoadMem(scratch, slot, atFlow, asm.Word),
		asm.JNE.Reg(scratch, flow, "sparse"),
		asm.LoadMem(scratch, slot, atFlags, asm.Byte),
		asm.JSet.Imm(scratch, flagBareAck, "sparse"),
		asm.LoadMem(scratch, skb, skbLength, asm.Word),
		asm.JLT.Imm(scratch, fullBytes, "sparse"),
		asm.JGT.Imm(waiting, bulkBytes, "pause"),
		asm.Mov.Imm(queue, pump.LaneLatency).WithSymbol("sparse"),
		// One receipt counts once, or a flood of twins would always have a pause.
		asm.Mov.Reg(scratch, fingerprint),
		asm.Xor.Imm32(scratch, -1),
		asm.StoreMem(slot, atArrived, scratch, asm.Word),
		asm.Mov.Imm(waiting, 0).WithSymbol("pause"),

		asm.Mov.Imm(scratch, ackBytes).WithSymbol("count"),
		asm.JSet.Imm(flags, flagBareAck, "add"),
		asm.LoadMem(scratch, skb, skbLength, asm.Word),
		asm.Add.Reg(waiting, scratch).WithSymbol("add"),
		asm.JGT.Imm(waiting, bulkBytes, "busy"),
		asm.LoadMem(scratch, asm.RFP, isFragment, asm.DWord),
		asm.JNE.Imm(scratch, 0, "busy"),
		asm.LoadMem(scratch, asm.RFP, protocol, asm.DWord),
		asm.JNE.Imm(scratch, unix.IPPROTO_TCP, "chosen"),
		asm.LoadMem(scratch, common, atWatched, asm.Word),
		asm.JNE.Imm(scratch, 0, "chosen"),

		asm.Mov.Imm(waiting, bulkBytes+1).WithSymbol("busy"),
		asm.Mov.Imm(queue, pump.LaneBulk),
		asm.LoadMem(scratch, slot, atQueue, asm.Byte),
		asm.JEq.Imm(scratch, pump.LaneBulk, "chosen"),
		asm.Mov.Imm(scratch, 1),
		asm.StoreXAdd(common, scratch, asm.Word), // at atMoves
	}
}

// updateSlot looks for a twin, writes the slot, and returns the queue.
func updateSlot() asm.Instructions {
	return asm.Instructions{
		asm.JNE.Imm(queue, pump.LaneBulk, "store").WithSymbol("chosen"),
		asm.JEq.Reg(fingerprint, last, "twin"),
		asm.LoadMem(scratch, slot, atArrived, asm.Word),
		asm.JEq.Reg(fingerprint, scratch, "twin"),
		// TCP's numbers soon advance. Another flow with twins may repeat any packet, so it stays distrusted.
		asm.LoadMem(scratch, asm.RFP, protocol, asm.DWord),
		asm.JEq.Imm(scratch, unix.IPPROTO_TCP, "store"),
		asm.LoadMem(scratch, slot, atFlow, asm.Word),
		asm.JNE.Reg(scratch, flow, "store"),
		asm.LoadMem(scratch, slot, atFlags, asm.Byte),
		asm.JSet.Imm(scratch, flagTwin, "twin"),
		asm.Ja.Label("store"),
		asm.Or.Imm(flags, flagTwin).WithSymbol("twin"),

		asm.StoreMem(slot, atFlags, flags, asm.Byte).WithSymbol("store"),
		asm.StoreMem(slot, atFlow, flow, asm.Word),
		asm.StoreMem(slot, atLast, fingerprint, asm.Word),
		asm.StoreMem(slot, atWaiting, waiting, asm.Half),
		asm.StoreMem(slot, atQueue, queue, asm.Byte),
		asm.Mov.Reg(asm.R0, queue),
		asm.Return(),
	}
}
