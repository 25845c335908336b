package wake

import (
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// dropEmptySegments hides TCP without data and without SYN from a packet socket. Keepalives and the end of an earlier
// connection would otherwise wake each child soon after it is parked. The kernel drops them, so that a flood of them
// costs mknetd no work.
func dropEmptySegments(fd int) error {
	const ip, syn = 14, 0x02 // the IP header is behind the Ethernet header
	program, err := bpf.Assemble([]bpf.Instruction{
		// Load the protocol into A, and the length of the IP header into X.
		bpf.LoadAbsolute{Off: ip - 2, Size: 2},
		bpf.JumpIf{Cond: bpf.JumpEqual, Val: unix.ETH_P_IPV6, SkipTrue: 3},
		bpf.LoadMemShift{Off: ip},
		bpf.LoadAbsolute{Off: ip + 9, Size: 1},
		bpf.Jump{Skip: 2},
		bpf.LoadConstant{Dst: bpf.RegX, Val: 40},
		bpf.LoadAbsolute{Off: ip + 6, Size: 1},

		// Keep other protocols, and a SYN.
		bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: unix.IPPROTO_TCP, SkipTrue: 11},
		bpf.LoadIndirect{Off: ip + 13, Size: 1},
		bpf.JumpIf{Cond: bpf.JumpBitsSet, Val: syn, SkipTrue: 9},

		// Keep a frame that is longer than its headers.
		bpf.LoadIndirect{Off: ip + 12, Size: 1},
		bpf.ALUOpConstant{Op: bpf.ALUOpShiftRight, Val: 4},
		bpf.ALUOpConstant{Op: bpf.ALUOpMul, Val: 4},
		bpf.ALUOpX{Op: bpf.ALUOpAdd},
		bpf.ALUOpConstant{Op: bpf.ALUOpAdd, Val: ip},
		bpf.TAX{},
		bpf.LoadExtension{Num: bpf.ExtLen},
		bpf.JumpIfX{Cond: bpf.JumpGreaterThan, SkipTrue: 1},
		bpf.RetConstant{Val: 0},
		bpf.RetConstant{Val: maxFrameBytes},
	})
	if err != nil {
		return err
	}
	filter := make([]unix.SockFilter, len(program))
	for i, in := range program {
		filter[i] = unix.SockFilter{Code: in.Op, Jt: in.Jt, Jf: in.Jf, K: in.K}
	}
	return unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
		&unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]})
}
