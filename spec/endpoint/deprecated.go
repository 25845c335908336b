package endpoint

// Parts of a pod's device group.
//
// Deprecated: Use KindMask, GroupPodAccess, GroupHostDeny and GroupNoMasq.
const (
	PodGroupMask      = KindMask
	PodGroupPodAccess = GroupPodAccess
	PodGroupHostDeny  = GroupHostDeny
	PodGroupNoMasq    = GroupNoMasq
)

// OwnedNamespace is the name of the namespace that PROVISION makes.
//
// Deprecated: Use the endpoint's Namespace.Path.
func (g Generation) OwnedNamespace() string { return "mk-" + g.Short() }

// TempLink is the name that release 0.1 gave a pod's link during ADD.
//
// Deprecated: No link has this name.
func (g Generation) TempLink() string { return "mkt" + g.Short() }
