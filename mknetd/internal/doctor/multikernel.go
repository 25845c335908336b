package doctor

import (
	"context"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// multikernelDir exists only on a kernel with CONFIG_MULTIKERNEL. Other hosts reach their
// children by other transports.
const multikernelDir = "/sys/fs/multikernel"

func checkMultikernel(context.Context, *Input) []Finding {
	if _, err := os.Stat(multikernelDir); err != nil {
		return nil
	}
	// Other errors prove nothing: a container may be forbidden to use vsock.
	if err := probeMultikernel(); errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.ENOPROTOOPT) || errors.Is(err, unix.ENODEV) {
		return one("mk-shim cannot reach child kernels, because the multikernel vsock transport is missing: "+err.Error(),
			"modprobe mk_transport; if that fails, build the kernel with CONFIG_MULTIKERNEL_VSOCKETS")
	}
	return nil
}

// probeMultikernel asks the kernel to give a socket that transport. With SO_ZEROCOPY, connect
// then fails with EOPNOTSUPP before it binds or sends (vsock_connect, af_vsock.c).
func probeMultikernel() error {
	const soVMSocketsTransport, multikernel = 9, 1 // include/uapi/linux/vm_sockets.h of that kernel
	fd, err := unix.Socket(unix.AF_VSOCK, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptInt(fd, unix.AF_VSOCK, soVMSocketsTransport, multikernel); err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ZEROCOPY, 1); err != nil {
		return err
	}
	return unix.Connect(fd, &unix.SockaddrVM{CID: unix.VMADDR_CID_ANY})
}
