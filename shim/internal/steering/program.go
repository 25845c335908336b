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
	isBareAck  = -32
	secondWord = -40
)

// skbLength is the offset of len in struct __sk_buff.
const skbLength = 0

// instructions returns the program. It gets a socket buffer with the IP header first, and returns the index of
// the queue. A load beyond the packet ends it with 0 (Documentation/bpf/classic_vs_extended.rst).
func instructions(table int) asm.Instructions {
	return slices.Concat(parseIP(), parseTransport(), takeFingerprint(), chooseQueue(table), asm.Instructions{
		asm.Mov.Imm(asm.R0, pump.LaneBulk).WithSymbol("bulk"),
		asm.Return(),
		asm.Mov.Imm(asm.R0, pump.LaneLatency).WithSymbol("latency"),
		asm.Return(),
	})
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
		asm.StoreMem(asm.RFP, isBareAck, flow, asm.DWord),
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

// parseTransport completes the hash with protocol and ports.
func parseTransport() asm.Instructions {
	return slices.Concat(asm.Instructions{
		asm.JEq.Imm(asm.R0, unix.IPPROTO_TCP, "ports").WithSymbol("transport"),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_UDP, "ports"),
		asm.LoadMem(asm.R0, asm.RFP, isFragment, asm.DWord),
		asm.JNE.Imm(asm.R0, 0, "bulk"),
		asm.Ja.Label("latency"),

		asm.StoreMem(asm.RFP, protocol, asm.R0, asm.DWord).WithSymbol("ports"),
	}, mixInto(flow), asm.Instructions{
		asm.LoadInd(asm.R0, offset, 0, asm.Word),
	}, mixInto(flow))
}

// takeFingerprint reads the words of fingerprintWords, and sets isBareAck.
func takeFingerprint() asm.Instructions {
	const second = asm.R1
	return slices.Concat(asm.Instructions{
		asm.LoadMem(asm.R0, asm.RFP, protocol, asm.DWord),
		asm.JEq.Imm(asm.R0, unix.IPPROTO_UDP, "udp"),

		asm.LoadInd(asm.R0, offset, 12, asm.Half), // the header's length and the flags
		asm.Mov.Reg(asm.R1, asm.R0),
		asm.And.Imm(asm.R1, tcpControls),
		asm.JNE.Imm(asm.R1, tcpACK, "numbers"),
		asm.RSh.Imm(asm.R0, 12),
		asm.LSh.Imm(asm.R0, 2),
		asm.Add.Reg(asm.R0, offset),
		asm.LoadMem(asm.R1, skb, skbLength, asm.Word),
		asm.JNE.Reg(asm.R0, asm.R1, "numbers"),
		asm.StoreMem(asm.RFP, isBareAck, asm.R0, asm.DWord),
		asm.Add.Imm(offset, 4).WithSymbol("numbers"),
		asm.Mov.Reg(second, offset),
		asm.Add.Imm(second, 4),
		asm.Ja.Label("words"),

		asm.Mov.Reg(second, offset).WithSymbol("udp"),
		asm.LoadMem(asm.R2, skb, skbLength, asm.Word),
		asm.Sub.Imm(asm.R2, 12),
		asm.JSLT.Reg(asm.R2, offset, "words"),
		asm.Add.Imm(offset, 8),
		asm.Mov.Reg(second, asm.R2),
		asm.Add.Imm(second, 8),

		asm.StoreMem(asm.RFP, secondWord, second, asm.DWord).WithSymbol("words"),
		asm.Mov.Reg(fingerprint, flow),
		asm.LoadInd(asm.R0, offset, 0, asm.Word),
	}, mixInto(fingerprint), asm.Instructions{
		asm.LoadMem(offset, asm.RFP, secondWord, asm.DWord),
		asm.LoadInd(asm.R0, offset, 0, asm.Word),
	}, mixInto(fingerprint), asm.Instructions{
		asm.LoadMem(asm.R0, skb, skbLength, asm.Word),
		asm.Add.Reg32(fingerprint, asm.R0),
	})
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

// chooseQueue applies the rules of the package comment, updates the slot and returns.
func chooseQueue(table int) asm.Instructions {
	const slot, cost, last, waiting, queue, scratch, moves = asm.R0, asm.R1, asm.R2, asm.R3, asm.R4, asm.R5, asm.R9
	return slices.Concat(asm.Instructions{
		asm.Mov.Imm(asm.R1, movesSlot),
	}, lookUp(table), asm.Instructions{
		asm.Mov.Reg(moves, asm.R0),
		asm.Mov.Reg(asm.R1, flow),
		asm.RSh.Imm32(asm.R1, 32-slotBits),
	}, lookUp(table), asm.Instructions{
		asm.LoadMem(last, slot, atLast, asm.Word),
		asm.LoadMem(waiting, slot, atWaiting, asm.Half),
		asm.LoadMem(queue, slot, atQueue, asm.Byte),
		asm.Mov.Imm(cost, ackBytes),
		asm.LoadMem(scratch, asm.RFP, isBareAck, asm.DWord),
		asm.JNE.Imm(scratch, 0, "count"),
		asm.LoadMem(cost, skb, skbLength, asm.Word),

		// Look for a pause. The size of the run before it counts only if it was this flow's.
		asm.LoadMem(scratch, slot, atUnsure, asm.Byte),
		asm.JNE.Imm(scratch, 0, "count"),
		asm.LoadMem(scratch, slot, atArrived, asm.Word),
		asm.JNE.Reg(scratch, last, "count"),
		asm.LoadMem(scratch, slot, atFlow, asm.Word),
		asm.JNE.Reg(scratch, flow, "sparse"),
		asm.JGT.Imm(waiting, bulkBytes, "pause"),
		asm.Mov.Imm(queue, pump.LaneLatency).WithSymbol("sparse"),
		asm.Mov.Imm(waiting, 0).WithSymbol("pause"),

		asm.Add.Reg(waiting, cost).WithSymbol("count"),
		asm.LoadMem(scratch, asm.RFP, isFragment, asm.DWord),
		asm.JNE.Imm(scratch, 0, "busy"),
		asm.JLE.Imm(waiting, bulkBytes, "store"),
		asm.Mov.Imm(waiting, bulkBytes+1).WithSymbol("busy"),
		asm.JEq.Imm(queue, pump.LaneBulk, "store"),
		asm.Mov.Imm(queue, pump.LaneBulk),
		asm.Mov.Imm(scratch, 1),
		asm.StoreXAdd(moves, scratch, asm.Word),

		// If two packets in the bulk queue look alike, the arrival of the first must not count for the second.
		asm.Mov.Imm(scratch, 0).WithSymbol("store"),
		asm.JNE.Imm(queue, pump.LaneBulk, "sure"),
		asm.JNE.Reg(fingerprint, last, "sure"),
		asm.Mov.Imm(scratch, 1),
		asm.StoreMem(slot, atUnsure, scratch, asm.Byte).WithSymbol("sure"),
		asm.StoreMem(slot, atFlow, flow, asm.Word),
		asm.StoreMem(slot, atLast, fingerprint, asm.Word),
		asm.StoreMem(slot, atWaiting, waiting, asm.Half),
		asm.StoreMem(slot, atQueue, queue, asm.Byte),
		asm.Mov.Reg(asm.R0, queue),
		asm.Return(),
	})
}
