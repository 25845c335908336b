package endpoint

// Device groups of host links. The firewall rules match them, so that one rule serves every
// endpoint and never matches a foreign link. The low bits are the endpoint's permissions.
const (
	AnyGroup     = 0x6d6b0000 // "mk"
	AnyGroupMask = 0xffff0000
	PodGroup     = AnyGroup | 0x100
	ChildGroup   = AnyGroup | 0x200
	KindMask     = 0xffffff00 // separates pods from children

	GroupPodAccess   = 1 << 0 // podAccess is allow
	GroupHostDeny    = 1 << 1 // hostAccess is deny
	GroupNoMasq      = 1 << 2 // for pods: ipMasq is off
	GroupPublishes   = 1 << 3 // for children: the network publishes ports
	GroupNoMetadata  = 1 << 4 // the cloud's metadata service is blocked
	GroupUnpublished = 1 << 5 // for masqueraded pods: the network publishes no ports

	// GoingGroup is for links that mknetd is about to delete together. It has the fewest
	// permissions of a child.
	GoingGroup = ChildGroup | 1<<7 | GroupHostDeny | GroupNoMetadata
)

// LinkGroup is the device group of the endpoint's host link.
func (e Endpoint) LinkGroup() uint32 {
	g := uint32(ChildGroup | GroupNoMetadata)
	if e.Mode.IsPod() {
		g = PodGroup
		if e.HostAccess == Deny {
			g |= GroupNoMetadata
		}
		if !e.IPMasq {
			g |= GroupNoMasq
		} else if e.NoDNAT {
			g |= GroupUnpublished
		}
	} else if e.Publishes {
		g |= GroupPublishes
	}
	if e.PodAccess == Allow {
		g |= GroupPodAccess
	}
	if e.HostAccess == Deny {
		g |= GroupHostDeny
	}
	return g
}
