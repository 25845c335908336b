package datapath

import (
	"github.com/vishvananda/netlink"
)

// A link has room for a clsact or for an ingress qdisc, and CNI's plugin bandwidth needs the
// latter for an egress limit. So a pod with that plugin uses tcx, although that slows its ADD.

// blockedName is the name of the program of Block.
const blockedName = "mknet_blocked"

// tcxNames are our programs at tcx. Only pods use it.
var tcxNames = []string{"from_pod_stub", "to_pod_stub", blockedName}

// leaveTCX removes our program from tcx if the hook has our filter too. Release 0.2 does not
// know tcx and adds one, and the guard would drop a packet that it sees twice.
func (a *attachment) leaveTCX(l netlink.Link) error {
	if found, _, err := a.on(l).AtTCX(a.d.jumps); !found {
		return err
	}
	list, err := a.on(l).Filters()
	if mine, _ := own(list); mine == nil {
		return err
	}
	return a.on(l).RemoveTCX()
}
