package enclosure

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// allowWithoutCapabilities lets the command ping and listen on any port, as in a container.
func allowWithoutCapabilities(group uint32) {
	for name, value := range map[string]string{"ping_group_range": fmt.Sprint(group, group), "ip_unprivileged_port_start": "0"} {
		_ = os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0) // most commands need neither
	}
}

func raiseLoopback() error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return os.NewSyscallError("set lo up", unix.IoctlIfreq(fd, unix.SIOCSIFFLAGS, lo))
}
