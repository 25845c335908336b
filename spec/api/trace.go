package api

import (
	"net/netip"
	"strings"

	"mknet/spec/endpoint"
)

// TraceRequest asks for the path of one packet and its answer through this node: POST
// /v1/trace -> 200 TraceReply.
type TraceRequest struct {
	// From and To are addresses or endpoints: pod, container ID, beginning of a
	// generation, network/container/interface. To may end in :PORT, as in [2001:db8::1]:80.
	// One of them must be an endpoint of this node.
	// If From is one, To may be a domain name.
	From string `json:"from"`
	To   string `json:"to"`
	// IPv6 makes names stand for IPv6 addresses. So does an IPv6 address in From or To.
	IPv6 bool `json:"ipv6,omitempty"`
	// Protocol is tcp, udp or icmp. If it is empty: tcp with a port, else icmp.
	Protocol string `json:"protocol,omitempty"`
	// WatchSeconds is how long to wait for a packet of a program, at most 600. With 0,
	// mknetd sends a packet from From.
	WatchSeconds int `json:"watchSeconds,omitempty"`
}

// Family returns the family of the packet.
func (r TraceRequest) Family() endpoint.Family {
	for _, text := range []string{r.From, r.To} {
		if name, _, _ := CutPort(text); r.IPv6 || strings.Contains(name, ":") {
			return endpoint.IPv6
		}
	}
	return endpoint.IPv4
}

// CutPort splits NAME[:PORT]. Only an IPv6 address has colons, because CNI allows none in
// names. Before a port it needs brackets.
func CutPort(text string) (name, port string, hasPort bool) {
	if _, err := netip.ParseAddr(text); err == nil {
		return text, "", false
	}
	if inner, rest, closed := strings.Cut(text, "]"); closed && strings.HasPrefix(inner, "[") && (rest == "" || rest[0] == ':') {
		return inner[1:], strings.TrimPrefix(rest, ":"), rest != ""
	}
	return strings.Cut(text, ":")
}

// TraceReply is the path of the packet, and its end.
type TraceReply struct {
	From     netip.Addr     `json:"from"`
	To       netip.Addr     `json:"to"`
	Protocol string         `json:"protocol"`
	Port     uint16         `json:"port,omitempty"`
	Stations []TraceStation `json:"stations"`
	Verdict  Outcome        `json:"verdict"`
	Because  string         `json:"because"`
	// Reason says what came back, if the verdict is Passes.
	Reason endpoint.Reason `json:"reason,omitempty"`
}

// The reasons of a TraceReply.
const (
	Answered      endpoint.Reason = "answered"
	PeerRefused   endpoint.Reason = "peer-refused" // the peer's port is closed
	ICMPError     endpoint.Reason = "icmp-error"
	NoAnswer      endpoint.Reason = "no-answer"
	PortForwarded endpoint.Reason = "port-forwarded" // to the host's localhost; trace has sent nothing
)

// TraceStation is one hop on the path of the packet or its answer.
type TraceStation struct {
	Answer  bool    `json:"answer,omitempty"` // the answer was here, not the packet
	Outcome Outcome `json:"outcome"`
	Object  string  `json:"object"`            // "eBPF from_container", "iptables filter FORWARD", "mk-shim"
	Why     string  `json:"why"`               // the rule or state that decided
	Inspect string  `json:"inspect,omitempty"` // a command that shows it
	Packets int     `json:"packets,omitempty"` // packets that were treated in the same way

	Kind    string          `json:"kind,omitempty"`    // empty for other hops, such as DNS or mk-shim
	Program string          `json:"program,omitempty"` // the eBPF program, or the program that lists the rule
	Reason  endpoint.Reason `json:"reason,omitempty"`

	// These fields describe a firewall rule. A route has only Rule, which names a foreign routing rule or route.
	Family string `json:"family,omitempty"` // ip, ip6 or inet
	Table  string `json:"table,omitempty"`
	Chain  string `json:"chain,omitempty"`
	Handle uint64 `json:"handle,omitempty"` // in nf_tables; 0: the chain's policy
	Rule   string `json:"rule,omitempty"`   // as iptables prints it, or "handle 7", or "policy"
	// Action is dnat, redirect, tproxy, netmap or ttl, or else the rule's verdict, such as accept or drop.
	Action string `json:"action,omitempty"`
}

// The kinds of a TraceStation.
const (
	HopEBPF     = "ebpf"
	HopIPTables = "iptables"        // iptables-nft
	HopLegacy   = "iptables-legacy" // it only counts, so the packet may have been of another flow
	HopNFTables = "nftables"
	HopRoute    = "route"
)

// The reasons of a TraceStation.
const (
	ChecksSNI     endpoint.Reason = "checks-sni"     // a tls rule has admitted the SYN
	ChecksHost    endpoint.Reason = "checks-host"    // an http rule has admitted the SYN
	StillOpen     endpoint.Reason = "still-open"     // the name no longer resolves, but an earlier address is open
	PolicyDenies  endpoint.Reason = "policy-denies"  // a rule of mknet's table carries out a policy's verdict
	SettingDenies endpoint.Reason = "setting-denies" // a rule of mknet carries out a setting, such as hostAccess
	Diverted      endpoint.Reason = "diverted"       // another program's rule has changed the receiver
	TTLExpires    endpoint.Reason = "ttl-expires"    // a rule has set a TTL or hop limit that the next router drops
	NoRoute       endpoint.Reason = "no-route"
	NoRouteBack   endpoint.Reason = "no-route-back" // the sender's address fails the reverse path filter
)

// Outcome is the end of a packet.
type Outcome string

// The outcomes.
const (
	Passes  Outcome = "passes"
	Dropped Outcome = "dropped"
	Unknown Outcome = "unknown" // no packet was seen, or not its end
)
