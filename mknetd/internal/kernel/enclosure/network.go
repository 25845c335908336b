package enclosure

import (
	"fmt"
	"os"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// allowWithoutCapabilities lets the command ping and listen on any port, as in a container.
func allowWithoutCapabilities(group uint32) {
	for name, value := range map[string]string{"ping_group_range": fmt.Sprint(group, group), "ip_unprivileged_port_start": "0"} {
		_ = os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0) // most commands need neither
	}
}

// RefusedItself reports whether the command has probably connected to a closed port of its own
// loopback: an attempt has failed, and this namespace has sent a reset. No flow record shows that.
func (e *Enclosure) RefusedItself() bool {
	var counters procfs.ProcSnmp
	err := e.Net.Do(func() error {
		thread, err := procfs.NewProc(unix.Gettid())
		if err == nil {
			counters, err = thread.Snmp()
		}
		return err
	})
	counted := func(n *float64) bool { return n != nil && *n > 0 }
	return err == nil && counted(counters.AttemptFails) && counted(counters.OutRsts)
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
