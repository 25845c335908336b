package doctor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"mknet/internal/text/cure"
	"mknet/internal/text/lazyre"
)

// multikernelDir exists only on a kernel with CONFIG_MULTIKERNEL. Other hosts reach their
// children by other transports.
const multikernelDir = "/sys/fs/multikernel"

// checkMultikernel tries the transport.
func checkMultikernel(_ context.Context, n *Input) []Finding {
	if _, err := os.Stat(multikernelDir); err != nil {
		n.cannotRun("this kernel is not Multikernel Linux: "+err.Error(),
			"boot a kernel with CONFIG_MULTIKERNEL; `uname -r` names the running one")
		return nil
	}
	switch err := probeMultikernel(); {
	case errors.Is(err, unix.EAFNOSUPPORT), errors.Is(err, unix.ENOPROTOOPT), errors.Is(err, unix.ENODEV):
		return one(
			"mk-shim cannot reach child kernels, because the multikernel vsock transport is missing: "+err.Error(),
			"run `"+cure.AsRoot("modprobe mk_transport")+"`; if that fails, build the kernel with CONFIG_MULTIKERNEL_VSOCKETS")
	case err != nil && !errors.Is(err, unix.EOPNOTSUPP):
		n.cannotRun("try the vsock transport: "+err.Error(), "run doctor on the host: a container may forbid vsock")
	}
	return nil
}

// checkKerf looks for the parts of `child run --kerf`, which a host with another runtime does not need.
func checkKerf(_ context.Context, n *Input) (found []Finding) {
	if _, err := exec.LookPath("kerf"); err != nil {
		found = append(found, finding("no-kerf",
			"child run --kerf cannot start a child: "+err.Error(),
			"install kerf in root's PATH; docs/multikernel.md names its release for each kernel"+n.thenCheck()))
	}
	if release := kerfRelease().FindStringSubmatch(output("kerf", "--version")); isUntestedKerf(release) {
		found = append(found, finding("untested-kerf",
			fmt.Sprintf("kerf %s is newer than 0.%d, the last release that mknet was tested with", release[0], testedKerf),
			"test it on an idle instance with `"+cure.AsRoot("mknetd child check NAME --kerf")+"`, or upgrade mknet"))
	}
	if _, err := os.Stat(filepath.Join(n.Dev, "mktty")); err != nil {
		found = append(found, finding("no-console",
			"a child of kerf has no console, so a failed boot shows no reason: "+err.Error(),
			"boot a kernel with CONFIG_MKTTY=y"+n.thenCheck()))
	}
	return found
}

// testedKerf is the minor number of the newest release of kerf that the tests have run.
const testedKerf = 7

// kerfRelease matches the number in the output of `kerf --version`, such as "kerf, version 0.7.0".
var kerfRelease = lazyre.New(`(\d+)\.(\d+)\.\w+`)

func isUntestedKerf(release []string) bool {
	if release == nil {
		return false
	}
	minor, _ := strconv.Atoi(release[2]) // it has only digits
	return release[1] != "0" || minor > testedKerf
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
