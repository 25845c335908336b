package netns

import (
	"encoding/binary"
	"fmt"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

// KeepOnly makes the kernel drop reports of other types, so they do not wake mknetd. The filter
// sees only the first message of a datagram.
func KeepOnly(socket *nl.NetlinkSocket, types ...uint16) error {
	const typeAt = 4 // in struct nlmsghdr
	program := []bpf.Instruction{bpf.LoadAbsolute{Off: typeAt, Size: 2}}
	for i, kind := range types {
		loaded := binary.BigEndian.Uint16(binary.NativeEndian.AppendUint16(nil, kind))
		program = append(program, bpf.JumpIf{Val: uint32(loaded), SkipTrue: uint8(len(types) - i)})
	}
	raw, err := bpf.Assemble(append(program, bpf.RetConstant{}, bpf.RetConstant{Val: ^uint32(0)}))
	if err != nil {
		return err
	}
	filter := make([]unix.SockFilter, len(raw))
	for i, r := range raw {
		filter[i] = unix.SockFilter{Code: r.Op, Jt: r.Jt, Jf: r.Jf, K: r.K}
	}
	if err := unix.SetsockoptSockFprog(socket.GetFd(), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}); err != nil {
		return fmt.Errorf("filter the kernel's reports: %w", err)
	}
	return nil
}
