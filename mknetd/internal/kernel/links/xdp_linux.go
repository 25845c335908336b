package links

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

const errXDP = refusal("has an XDP program, which would bypass all rules of mknet (with kerf, use plain --virtio=net)")

func hasXDP(l netlink.Link) bool { return l.Attrs().Xdp != nil && l.Attrs().Xdp.Attached }

func checkNoXDP(_ *Object, _ nsHandle, l netlink.Link) ([]problem, error) {
	if hasXDP(l) {
		return []problem{{endpoint.Foreign, errXDP.Error()}}, nil
	}
	return nil, nil
}

// xdpModes has the flags that detach, by IFLA_XDP_ATTACHED (linux/if_link.h). The last value
// means an offloaded program and another one, which the next repair finds.
var xdpModes = map[uint32]int{1: unix.XDP_FLAGS_DRV_MODE, 2: unix.XDP_FLAGS_SKB_MODE, 3: unix.XDP_FLAGS_HW_MODE, 4: unix.XDP_FLAGS_HW_MODE}

// ensureNoXDP detaches the program. Nothing else would close the device: XDP runs before
// every filter, and mk_vnet receives while it is down.
func ensureNoXDP(o *Object, _ nsHandle, l netlink.Link) error {
	if !hasXDP(l) {
		return nil
	}
	clear(o.found)
	err := netlink.LinkSetXdpFdWithFlags(l, -1, xdpModes[l.Attrs().Xdp.AttachMode])
	if !errors.Is(err, unix.EBUSY) {
		return err
	}
	// An eBPF link holds the program. Links of other namespaces may have the same index.
	var all link.Iterator
	defer all.Close()
	for all.Next() {
		info, err := all.Link.Info()
		if err == nil && info.XDP() != nil && int(info.XDP().Ifindex) == l.Attrs().Index && uint32(info.Program) == l.Attrs().Xdp.ProgId {
			return all.Link.Detach()
		}
	}
	return fmt.Errorf("detach the XDP program: %w", errors.Join(err, all.Err()))
}
