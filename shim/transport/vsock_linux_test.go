package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"

	"github.com/mdlayher/vsock"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// The test needs no vsock device, because it never connects the socket.
func TestVsockSocketOnThisKernel(t *testing.T) {
	suite.Root(t)
	c, err := vsockSocket(Address{scheme: schemeVsock, cid: CIDLoopback, port: DefaultPort})
	if errors.Is(err, unix.EAFNOSUPPORT) {
		netlab.Missing(t, fmt.Errorf("AF_VSOCK: %w", err), "modprobe vsock")
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	bindPrivileged(c)
	bound, err := c.Getsockname()
	if vm, ok := bound.(*unix.SockaddrVM); !ok || !Privileged(&vsock.Addr{Port: vm.Port}) {
		t.Errorf("the shim's port is that of %+v, %v; want one below 1024", bound, err)
	}
	for _, opt := range []int{unix.SO_VM_SOCKETS_BUFFER_MAX_SIZE, unix.SO_VM_SOCKETS_BUFFER_SIZE} {
		b := make([]byte, 8)
		if _, err := c.GetsockoptBytes(unix.AF_VSOCK, opt, b); err != nil || binary.NativeEndian.Uint64(b) != bufferBytes {
			t.Errorf("option %d is %d, %v; want %d", opt, binary.NativeEndian.Uint64(b), err, bufferBytes)
		}
	}
}
