package jobports

import (
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/loopback"
	"mknet/internal/linux/nlio"
)

// Servers returns the sorted TCP ports at which a namespace's localhost has a server.
func Servers(in loopback.Namespace) (ports []uint16, err error) {
	err = in.Do(func() error {
		for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
			sockets, err := nlio.ListSockets(family, unix.IPPROTO_TCP, 1<<unix.BPF_TCP_LISTEN)
			if err != nil {
				return fmt.Errorf("list the listening sockets (modprobe tcp_diag): %w", err)
			}
			for _, s := range sockets {
				if loopback.ServesLocalhost(s.Address) {
					ports = append(ports, s.Port)
				}
			}
		}
		return nil
	})
	slices.Sort(ports)
	return slices.Compact(ports), err
}
