package api

import (
	"net/netip"
	"time"

	"mknet/spec/endpoint"
)

// Default address of mknetd, and its limits.
const (
	DefaultSocket = "/run/mknetd.sock"
	MaxBodyBytes  = 1 << 20
	// AttachProtocol is the Upgrade token of the attach route.
	AttachProtocol = "mknet-attach/1"
	// TraceHeader carries the caller's W3C trace context.
	TraceHeader = "Traceparent"
)

// CreateRequest asks for an endpoint (CNI ADD): POST /v1/endpoints -> 201 Endpoint.
//
// The caller passes the namespace as a descriptor with the request (SCM_RIGHTS on the first
// byte; see client.CreateEndpoint), or as a path that mknetd opens. With a descriptor,
// NetnsPath is only for display.
type CreateRequest struct {
	endpoint.Attachment
	// RequestID makes the call repeatable: a second request with the same ID returns the
	// same endpoint. Choose it at random. Empty: not repeatable.
	RequestID  string              `json:"requestID,omitempty"`
	Mode       endpoint.Mode       `json:"mode,omitempty"` // default: depends on the pod's RuntimeClass, else multikernel
	NetnsPath  string              `json:"netnsPath,omitempty"`
	MTUBytes   int                 `json:"mtu,omitempty"` // 0: follow the egress
	Address    netip.Addr          `json:"address,omitzero"`
	Address6   netip.Addr          `json:"address6,omitzero"`
	DNS        endpoint.DNS        `json:"dns,omitzero"` // empty: the daemon's resolver
	HostAccess endpoint.Access     `json:"hostAccess,omitempty"`
	PodAccess  endpoint.Access     `json:"podAccess,omitempty"`
	Publishes  bool                `json:"publishes,omitempty"`
	NoDNAT     bool                `json:"noDNAT,omitempty"`
	Bandwidth  *endpoint.Bandwidth `json:"bandwidth,omitempty"`
	Pod        endpoint.Pod        `json:"pod,omitzero"`
	Policy     endpoint.Policy     `json:"policy,omitempty"` // applies from the first packet
	// BasePolicy applies whenever the endpoint has no other policy of its own.
	BasePolicy endpoint.Policy `json:"basePolicy,omitempty"`
	// List adds to BasePolicy; see RuntimePart.List. Its limit replaces Bandwidth.
	List endpoint.List `json:"list,omitempty"`
	// Published adds to the ports of List, and needs no list. Both need Publishes.
	Published []string `json:"published,omitempty"`

	// OtherNetworks lets a confined pod use its other networks, which no policy covers.
	OtherNetworks bool `json:"otherNetworks,omitempty"`

	// Only for guests with a NIC.
	TAP    endpoint.TAP   `json:"tap,omitzero"`
	Device string         `json:"device,omitempty"` // the host's NIC to borrow
	Guest  endpoint.Guest `json:"guest,omitzero"`   // for a clone
	NoDHCP bool           `json:"noDHCP,omitempty"`

	// The rest is only for mode veth; MAC also for a guest's NIC.
	MAC    endpoint.MAC `json:"mac,omitzero"`     // of the pod's interface; zero: random
	IPMasq bool         `json:"ipMasq,omitempty"` // packets to other hosts get the node's address
	Pool   string       `json:"pool,omitempty"`   // name of a pool; empty: chosen by the pod's namespace
	Lease  string       `json:"lease,omitempty"`  // ID of a Lease, to use its address
	IPAM   *IPAMResult  `json:"ipam,omitempty"`   // set if a delegated plugin has chosen the address
	IPAM6  *IPAMResult  `json:"ipam6,omitempty"`  // its IPv6 address; only together with IPAM
}

// IPAMResult is the result of a delegated IPAM plugin.
type IPAMResult struct {
	Type    string         `json:"type"`             // "host-local", "dhcp", ...
	Address netip.Prefix   `json:"address"`          // with the prefix length of its subnet
	Gateway netip.Addr     `json:"gateway,omitzero"` // zero: the first address of the subnet
	Routes  []netip.Prefix `json:"routes,omitempty"` // through the gateway; none: only the default route
	// TunedRoutes are further routes through the gateway, which have attributes.
	TunedRoutes []endpoint.Route `json:"tunedRoutes,omitempty"`
}

// Selector names one endpoint: by generation, by attachment (all three parts), or by
// namespace. If a generation and an attachment are given, they must belong together.
type Selector struct {
	Generation endpoint.Generation `json:"generation,omitzero"`
	endpoint.Attachment
	// NetnsPath is used if no descriptor was passed. mknetd opens it.
	NetnsPath string `json:"netnsPath,omitempty"`
	// Namespace, if set, must be that of the attachment's endpoint.
	Namespace *endpoint.Namespace `json:"namespace,omitempty"`
}

// CheckReply is the answer to POST /v1/endpoints/{generation}/check. The status is 200 even
// if there are faults.
type CheckReply struct {
	Endpoint endpoint.Endpoint `json:"endpoint"`
	Faults   []endpoint.Fault  `json:"faults"`
}

// DeleteRequest deletes an endpoint: POST /v1/delete. If you know the generation, use
// DELETE /v1/endpoints/{generation} instead. Both answer 200 DeleteReply, even if there is
// nothing to delete.
type DeleteRequest struct {
	Selector
	// NotAfter protects endpoints that were created after it. A deferred DEL without a
	// generation has it.
	NotAfter *time.Time `json:"notAfter,omitempty"`
	// NotAfterBoot is the same moment in time since boot, which a change of the wall clock
	// does not affect. It replaces NotAfter for endpoints of the same boot.
	NotAfterBoot *endpoint.Moment `json:"notAfterBoot,omitempty"`
}

// DeleteReply names the deleted endpoint, if there was one.
type DeleteReply struct {
	Deleted endpoint.Generation `json:"deleted,omitzero"`
	// Traffic has the final totals, also if a request with a generation is repeated. It is nil if they are unknown.
	Traffic *Traffic `json:"traffic,omitempty"`
}

// BindRequest gives a READY endpoint to a sandbox generation: POST
// /v1/endpoints/{generation}/bind, or POST /v1/bind with a selector.
type BindRequest struct {
	Selector
	endpoint.Sandbox
}

// BindReply has the nonce that the next ATTACH must send.
type BindReply struct {
	Endpoint endpoint.Endpoint `json:"endpoint"`
	Nonce    string            `json:"nonce"` // 32 hex digits, valid for one process
}

// UnbindRequest ends a binding: POST /v1/endpoints/{generation}/unbind. If another sandbox
// is bound, the answer is STALE_GENERATION.
type UnbindRequest struct {
	endpoint.Sandbox
}

// AttachRequest is the body of POST /v1/endpoints/{generation}/attach, which asks for an
// upgrade to AttachProtocol. After status 101 mknetd sends an AttachReply as JSON, with the
// descriptors of the queues (SCM_RIGHTS), and closes the connection.
type AttachRequest struct {
	endpoint.Sandbox
	Nonce  string `json:"nonce"`
	Queues int    `json:"queues"` // 1 to MaxQueues
}

// MaxQueues limits the TUN queues of one ATTACH.
const MaxQueues = 4

// AttachReply describes the TUN of the passed queues.
type AttachReply struct {
	Endpoint endpoint.Endpoint `json:"endpoint"`
	Queues   int               `json:"queues"`  // number of passed descriptors
	VnetHdr  bool              `json:"vnetHdr"` // each packet has a 10-byte virtio-net header
	// CountFile is the file in which mk-shim counts the packets that it sends to the child. Other callers ignore it.
	CountFile string `json:"countFile,omitempty"`
}

// ProvisionRequest combines ADD and BIND, in a new namespace of mknetd: POST /v1/provision
// -> 201 BindReply.
type ProvisionRequest struct {
	CreateRequest
	endpoint.Sandbox
}

// ReleaseRequest combines UNBIND and DEL: POST /v1/release -> 200 DeleteReply.
type ReleaseRequest struct {
	Generation endpoint.Generation `json:"generation"`
	endpoint.Sandbox
}

// GCRequest deletes every endpoint of a network that is not listed (CNI GC): POST /v1/gc ->
// 200 GCReply. Without a list it only deletes endpoints that cannot be in use, for example
// because their namespace is gone. It never deletes an endpoint whose packets a shim carries.
type GCRequest struct {
	Network string          `json:"network"`
	Valid   *[]GCAttachment `json:"validAttachments,omitempty"`
}

// GCAttachment is one attachment that is still in use.
type GCAttachment struct {
	ContainerID string `json:"containerID"`
	IfName      string `json:"ifName"`
}

// GCReply lists the deleted endpoints, and the errors.
type GCReply struct {
	Deleted []endpoint.Generation `json:"deleted"`
	Errors  []string              `json:"errors"`
}

// EndpointList is the answer to GET /v1/endpoints.
type EndpointList struct {
	Endpoints []endpoint.Endpoint `json:"endpoints"`
}

// Filter selects endpoints in GET /v1/endpoints. The query parameters have the same names.
// An empty field matches all.
type Filter struct {
	Network     string
	ContainerID string
	IfName      string
	State       endpoint.State
	SandboxID   string
}

// Match reports whether the filter selects the endpoint.
func (f Filter) Match(ep endpoint.Endpoint) bool {
	return (f.Network == "" || f.Network == ep.Network) &&
		(f.ContainerID == "" || f.ContainerID == ep.ContainerID) &&
		(f.IfName == "" || f.IfName == ep.IfName) &&
		(f.State == "" || f.State == ep.State) &&
		(f.SandboxID == "" || ep.Binding != nil && f.SandboxID == ep.Binding.ID)
}

// Difference is a kernel object that differs from its record.
type Difference struct {
	endpoint.Fault
	Generation endpoint.Generation `json:"generation,omitzero"` // absent if it belongs to no endpoint
	Orphan     bool                `json:"orphan,omitempty"`    // it has our mark, but no record
	// RepairError is set if mknetd has tried a repair, and has failed.
	RepairError string `json:"repairError,omitempty"`
}

// Differences is the answer to GET /v1/differences: empty if kernel and records agree.
type Differences struct {
	Differences []Difference `json:"differences"`
}

// DaemonConfig is the answer to GET /v1/daemon/config: the current configuration.
type DaemonConfig struct {
	Version        string       `json:"version"`
	ChildPool      netip.Prefix `json:"childPool"`
	ChildPool6     netip.Prefix `json:"childPool6,omitzero"`
	TransitPool    netip.Prefix `json:"transitPool"`
	Egress         string       `json:"egress"` // empty if there is none now
	EgressAddr     netip.Addr   `json:"egressAddr,omitzero"`
	MTUBytes       int          `json:"mtu"`
	Firewall       string       `json:"firewall"` // "nft" or "legacy"
	Resolver       endpoint.DNS `json:"resolver,omitzero"`
	Proxy          []string     `json:"proxy,omitempty"` // the key proxy, each as HOST:PORT
	Pools          []Pool       `json:"pools"`           // of ordinary pods
	StateDir       string       `json:"stateDir"`
	DeferredDelDir string       `json:"deferredDelDir"`
	Features       []string     `json:"features,omitempty"` // see endpoint.Features
}

// Health is the answer to GET /v1/daemon/health. The status is always 200; Ready says
// whether an ADD would succeed now.
type Health struct {
	Ready     bool           `json:"ready"`
	Version   string         `json:"version"`
	Causes    []HealthCause  `json:"causes"`
	Endpoints map[string]int `json:"endpoints"` // number by state, and "degraded"
	FreeSlots uint32         `json:"freeSlots"`
	// Pending is the number of endpoints that mknetd has not compared with the kernel since
	// its start.
	Pending int `json:"pending"`
	// LimitsExisting is set if existing endpoints may have problems too (CNI STATUS 51
	// instead of 50).
	LimitsExisting bool `json:"limitsExisting"`
	// NamesFail says why no listed name can resolve, if an endpoint has one.
	NamesFail string `json:"namesFail,omitempty"`
}

// CausePodPools is the code of a HealthCause: no pool has an address for an ordinary pod.
// Children are not affected.
const CausePodPools = "pod-pools-unusable"

// HealthCause is a reason why mknetd is not ready, or works only in part.
type HealthCause struct {
	Code    string        `json:"code"`           // such as "pool-exhausted", "egress-missing" or "degraded"
	Args    endpoint.Args `json:"args,omitempty"` // generation, if it is about one endpoint; pool, if about one pool
	Message string        `json:"message"`
	Blocks  bool          `json:"blocks"` // new ADDs fail
	// Mode is set if only endpoints of this mode are affected.
	Mode endpoint.Mode `json:"mode,omitempty"`
}

// LeaseRequest reserves an address of a pod pool before the endpoint is made: POST
// /v1/ipam/allocate -> 201 Lease. The reservation ends if no endpoint uses it in time
// (CreateRequest.Lease).
type LeaseRequest struct {
	Pod        endpoint.Pod `json:"pod,omitzero"`   // only an endpoint of this pod can use the lease
	Pool       string       `json:"pool,omitempty"` // name of a pool; empty: chosen by the pod's namespace
	Address    netip.Addr   `json:"address,omitzero"`
	TTLSeconds int          `json:"ttlSeconds,omitempty"` // 0: 60; at most 600
}

// Lease is a reserved address. DELETE /v1/ipam/leases/{id} ends it.
type Lease struct {
	ID        string       `json:"id"`
	Pool      string       `json:"pool"`
	Address   netip.Addr   `json:"address"`
	Address6  netip.Addr   `json:"address6,omitzero"` // if the pool has prefix6
	Subnet    netip.Prefix `json:"subnet"`
	Gateway   netip.Addr   `json:"gateway"`
	Owner     string       `json:"owner,omitempty"` // "namespace/name"
	ExpiresAt time.Time    `json:"expiresAt"`
}

// Pool is a range of addresses for ordinary pods.
type Pool struct {
	Name       string       `json:"name"`
	Prefix     netip.Prefix `json:"prefix"`
	Prefix6    netip.Prefix `json:"prefix6,omitzero"`
	Gateway    netip.Addr   `json:"gateway"`
	Namespaces []string     `json:"namespaces,omitempty"` // empty: all namespaces that no other pool lists
	Free       uint32       `json:"free"`
}
