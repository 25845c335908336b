package child

import (
	"fmt"
	"io"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
)

// tapVMMFlag makes the test binary a VMM with a NIC. The name of a TAP and the arguments of vmm.sh follow.
const tapVMMFlag = "--tap-vmm"

// playTapVMM opens the TAP by its name, as QEMU does. A namespace with a second TAP plays the child's kernel.
func playTapVMM(name string, args []string) {
	outer, err := openTAP(name)
	if err == nil {
		err = netns.Scratch(func() error { return runChild(outer, args) })
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "the stand-in for a VMM:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

func runChild(outer *os.File, args []string) error {
	inner, err := openTAP("eth0")
	if err != nil {
		return err
	}
	go carryFrames(inner, outer)
	go carryFrames(outer, inner)
	vmm := exec.Command(os.Getenv("VMM"), args...)
	vmm.Env = append(os.Environ(), "KEEP_NETWORK=1")
	vmm.Stdout = os.Stdout
	vmm.Stderr = os.Stderr
	vmm.SysProcAttr = &unix.SysProcAttr{Pdeathsig: unix.SIGTERM}
	return vmm.Run()
}

func openTAP(name string) (*os.File, error) {
	request, err := unix.NewIfreq(name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), name), unix.IoctlIfreq(fd, unix.TUNSETIFF, request)
}

func carryFrames(to io.Writer, from io.Reader) {
	frame := make([]byte, 1<<17)
	for {
		n, err := from.Read(frame)
		if err != nil {
			return
		}
		_, _ = to.Write(frame[:n]) // a link that is down takes none
	}
}
