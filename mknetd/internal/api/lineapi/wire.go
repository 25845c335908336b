package lineapi

import (
	"cmp"
	"net/netip"
	"time"

	"mknet/internal/linux/netns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	version = 1
	// maxDNSEntries is the longest list of a DNS setting that the client accepts.
	maxDNSEntries = 8
	// staleCounter is an error code that only this protocol has.
	staleCounter api.Code = "STALE_COUNTER"
)

// The client refuses unknown fields. So these types share no struct with spec, which may grow.

type reply struct {
	Version   int           `json:"version"`
	RequestID string        `json:"request_id"`
	Endpoint  *wireEndpoint `json:"endpoint,omitempty"`
	Error     *wireError    `json:"error,omitempty"`
}

type wireError struct {
	Code      api.Code `json:"code"`
	Message   string   `json:"message"`
	Retryable bool     `json:"retryable"`
}

type wireDNS struct {
	Nameservers []string `json:"nameservers,omitempty"`
	Domain      string   `json:"domain,omitempty"`
	Search      []string `json:"search,omitempty"`
	Options     []string `json:"options,omitempty"`
}

type wireEndpoint struct {
	ContainerID       string              `json:"container_id"`
	Network           string              `json:"network_name"`
	IfName            string              `json:"if_name"`
	Owner             string              `json:"owner"`
	ManagedNamespace  bool                `json:"managed_namespace"`
	Netns             string              `json:"netns"`
	Generation        endpoint.Generation `json:"generation"`
	SandboxID         string              `json:"sandbox_id,omitempty"`
	SandboxGeneration string              `json:"sandbox_generation,omitempty"`
	Address           netip.Prefix        `json:"address"`
	Gateway           netip.Addr          `json:"gateway"`
	MTUBytes          int                 `json:"mtu"`
	DNS               wireDNS             `json:"dns"`
	State             string              `json:"state"`
	CreatedAt         time.Time           `json:"created_at"`
	UpdatedAt         time.Time           `json:"updated_at"`
	ToChild           uint64              `json:"rx_packets"` // api.Counters calls this direction Tx
	FromChild         uint64              `json:"tx_packets"`
	DroppedToChild    uint64              `json:"rx_drops"`
	DroppedFromChild  uint64              `json:"tx_drops"`
	Errors            uint64              `json:"errors"`
}

func (w wireEndpoint) attachment() endpoint.Attachment {
	return endpoint.Attachment{Network: w.Network, ContainerID: w.ContainerID, IfName: w.IfName}
}

func (w wireEndpoint) sandbox() endpoint.Sandbox {
	return endpoint.Sandbox{ID: w.SandboxID, Generation: w.SandboxGeneration}
}

// Reasons in api.Counters for the runtime's drops, in the order that it requires.
const (
	dropError     = "runtime_error"
	dropFromChild = "runtime_from_child"
	dropToChild   = "runtime_to_child"
)

func (w wireEndpoint) counters() api.Counters {
	return api.Counters{RxPackets: w.FromChild, TxPackets: w.ToChild, Drops: []api.Drops{
		{Reason: dropError, Packets: w.Errors}, {Reason: dropFromChild, Packets: w.DroppedFromChild}, {Reason: dropToChild, Packets: w.DroppedToChild},
	}}
}

// toWire describes an endpoint. path is the caller's name of the namespace, if it gave one.
func toWire(ep endpoint.Endpoint, c api.Counters, path string) *wireEndpoint {
	clip := func(list []string) []string { return list[:min(len(list), maxDNSEntries)] }
	w := &wireEndpoint{
		Owner: "cni", Netns: cmp.Or(path, ep.Namespace.Path), Generation: ep.Generation, State: string(ep.State),
		Address: netip.PrefixFrom(ep.Address, ep.Subnet.Bits()), Gateway: ep.Gateway, MTUBytes: ep.MTUBytes,
		DNS:       wireDNS{clip(ep.DNS.Nameservers), ep.DNS.Domain, clip(ep.DNS.Search), clip(ep.DNS.Options)},
		CreatedAt: ep.CreatedAt, UpdatedAt: ep.UpdatedAt, ToChild: c.TxPackets, FromChild: c.RxPackets,
		DroppedToChild: c.Dropped(dropToChild), DroppedFromChild: c.Dropped(dropFromChild), Errors: c.Dropped(dropError),
	}
	if ep.Namespace.Owned {
		w.Owner, w.ManagedNamespace, w.Netns = "runtime", true, netns.ShortPath(ep.Generation)
	}
	names := ep.Attachment
	if b := ep.Binding; b != nil {
		w.SandboxID, w.SandboxGeneration = b.ID, b.Generation
		if b.Runtime != nil {
			names, w.State = b.Runtime.Attachment, b.Runtime.State
		}
	}
	w.Network, w.ContainerID, w.IfName = names.Network, names.ContainerID, names.IfName
	return w
}
