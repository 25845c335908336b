package netlab

import (
	"errors"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"

	"mknet/tests/lab/suite"
)

// XDPPass returns a device, and an XDP program that passes every packet.
func XDPPass(t *testing.T, device string) (netlink.Link, *ebpf.Program) {
	suite.Root(t)
	nic, err := netlink.LinkByName(device)
	Must(t, err)
	pass, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 2), asm.Return()}})
	Must(t, err)
	t.Cleanup(func() { pass.Close() })
	return nic, pass
}

// WithoutXDP returns an error if the device has an XDP program.
func WithoutXDP(t *testing.T, device string) error {
	if text := Run(t, "ip", "link", "show", device); strings.Contains(text, "xdp") {
		return errors.New(text)
	}
	return nil
}
