package api

import (
	"net/netip"
	"time"

	"mknet/spec/endpoint"
)

// Verdicts of a Flow.
const (
	FlowAllowed = "allow"
	FlowDenied  = "deny"
	FlowsLost   = "lost" // the record stands for Count missing ones
)

// Notes of a Flow.
const (
	FlowRevoked   = "revoked"   // a change of the rules has stopped an open connection
	FlowMidstream = "midstream" // the first TCP packet that mknet saw was no SYN
	FlowAudited   = "audit"     // only `egressDefault: audit` has allowed it
	FlowAlias     = "cname"     // a query for a name to which the CNAME of an allowed one has led
	FlowNotFound  = "not-found" // a second record of a query: the server knows no such name
	FlowFailed    = "failed"    // the company's proxy was not reachable, or mknet could not look up the target
	FlowsTooFast  = "rate"      // the kernel has dropped these queries, because they exceeded names.rate
	FlowsOverrun  = "overrun"   // the endpoint had used up its share of the kernel's buffer
	FlowsExpired  = "expired"   // newer records have replaced them in mknetd's history
)

// FlowDNS is the Protocol of a DNS query.
const FlowDNS = "dns"

// FlowTLS is the Protocol of the second record of a connection under a tls rule. It comes if the
// hello is denied, or has another name than the first record. Name is the hello's server name.
const FlowTLS = "tls"

// FlowHTTP is like FlowTLS for a request under an http rule. Name is its Host.
const FlowHTTP = "http"

// Notes of a denied FlowTLS or FlowHTTP.
const (
	FlowNotListed    = "not-listed"    // no such rule has the name
	FlowOtherAddress = "other-address" // the endpoint has not resolved the name to this address
	FlowNoName       = "no-name"
	FlowNotTLS       = "not-tls"
	FlowNotHTTP      = "not-http" // also CONNECT, and an upgrade to another protocol than WebSocket
	FlowAltered      = "altered"  // the endpoint has changed bytes that mknet had read
)

// Flow records the verdict on one flow or DNS query of one endpoint, or a loss of records.
type Flow struct {
	Seq     uint64    `json:"seq"` // grows with each record of the node
	Time    time.Time `json:"time"`
	Verdict string    `json:"verdict"`

	Endpoint   string              `json:"endpoint,omitempty"` // namespace/pod, or the container ID
	Generation endpoint.Generation `json:"generation,omitzero"`
	Address    netip.Addr          `json:"address,omitzero"`     // of the endpoint
	SharedName bool                `json:"sharedName,omitempty"` // other endpoints have the same name

	Direction  string     `json:"direction,omitempty"` // egress if the endpoint began the flow, else ingress
	Protocol   string     `json:"protocol,omitempty"`  // as in a policy, FlowDNS, FlowTLS or FlowHTTP
	Peer       netip.Addr `json:"peer,omitzero"`
	Port       uint16     `json:"port,omitempty"` // destination port of the first packet
	SourcePort uint16     `json:"sourcePort,omitempty"`

	// Name is the domain name of the peer or the query. It has only printable ASCII; other
	// bytes are \DDD, as in zone files.
	Name string `json:"name,omitempty"`
	// OtherNames have given the endpoint the same address, so it may have meant one of them.
	OtherNames []string `json:"otherNames,omitempty"`
	Private    bool     `json:"private,omitempty"`    // a rule for the name needs "private: true"
	TLS        bool     `json:"tls,omitempty"`        // a tls rule has admitted the connection
	HTTP       bool     `json:"http,omitempty"`       // an http rule has
	HandedOver bool     `json:"handedOver,omitempty"` // Peer is the `address` of the name's rule
	Proxied    bool     `json:"proxied,omitempty"`    // a request to the company's proxy
	Trace      bool     `json:"trace,omitempty"`      // `mknetd trace` has sent the packet
	QueryType  string   `json:"queryType,omitempty"`  // "A", "TXT"

	Rule  string `json:"rule,omitempty"`  // "endpoint egress[0]", "NetworkACL/office default"
	Entry string `json:"entry,omitempty"` // the list's entry behind Rule, such as "!x.example.org"
	Note  string `json:"note,omitempty"`
	Count uint64 `json:"count,omitempty"` // of lost records
}

// FlowRequest asks for a page of flow records: POST /v1/flows -> 200 FlowPage. Each
// filter narrows the page, but none hides a loss.
type FlowRequest struct {
	// Endpoint is a name as in TraceRequest, also of a deleted endpoint. Empty: all.
	Endpoint string `json:"endpoint,omitempty"`
	// After is Next of the previous page. It stays valid if mknetd restarts.
	After string `json:"after,omitempty"`
	// Wait makes mknetd wait up to 10 s for a record, if it has none after After.
	Wait bool `json:"wait,omitempty"`

	Since     time.Time    `json:"since,omitzero"`
	Verdict   string       `json:"verdict,omitempty"`
	Direction string       `json:"direction,omitempty"`
	Protocol  string       `json:"protocol,omitempty"`
	Peer      netip.Prefix `json:"peer,omitzero"`
	Port      uint16       `json:"port,omitempty"`
	Name      string       `json:"name,omitempty"` // "example.org", "*.example.org" or "*"

	// Traces adds the records of `mknetd trace`, which are no traffic of a workload.
	Traces bool `json:"traces,omitempty"`
}

// FlowPage has records, the oldest first.
type FlowPage struct {
	Flows []Flow `json:"flows"`
	Next  string `json:"next"`
	More  bool   `json:"more,omitempty"`  // the next page is ready, even if this one is empty
	Ended bool   `json:"ended,omitempty"` // the endpoint is deleted or no longer recorded
	// Replicas is set if several endpoints share the name in the request. The page has the
	// records of all, also of deleted ones.
	Replicas bool     `json:"replicas,omitempty"`
	Gap      *FlowGap `json:"gap,omitempty"`
}

// FlowGap says that mknetd's history begins after Since of the request, for example because of a reboot.
type FlowGap struct {
	HistoryBegins time.Time `json:"historyBegins"`
	File          string    `json:"file,omitempty"` // the key flows.file; it and its rotated files may have the rest
}

// FlowSummaryRequest asks mknetd to count flow records: POST /v1/flows/summary -> 200 FlowSummary. The answer is
// ResourceExhausted if that would take too much of mknetd's memory. Narrow the filter then, or read the pages.
type FlowSummaryRequest struct {
	Filter   FlowRequest `json:"filter,omitzero"`    // without After, Wait and Traces
	MaxPorts int         `json:"maxPorts,omitempty"` // of each row; 0: all
}

// FlowSummary has rows, sorted by endpoint, verdict, direction, peer and name.
type FlowSummary struct {
	Rows []FlowRow `json:"rows"`
	Gap  *FlowGap  `json:"gap,omitempty"`
}

// FlowRow counts the records with one name and verdict. A flow without a name counts for its peer.
type FlowRow struct {
	Endpoint  string     `json:"endpoint,omitempty"`
	Verdict   string     `json:"verdict"` // of Flow, or FlowAudited
	Direction string     `json:"direction,omitempty"`
	Name      string     `json:"name,omitempty"`
	Peer      netip.Addr `json:"peer,omitzero"`
	Queries   int        `json:"queries"`
	Flows     int        `json:"flows"`
	Lost      uint64     `json:"lost,omitempty"`
	Ports     []string   `json:"ports,omitempty"`     // "tcp:443", "icmp"
	MorePorts int        `json:"morePorts,omitempty"` // beyond MaxPorts
	Notes     []string   `json:"notes,omitempty"`
	Searched  []string   `json:"searched,omitempty"` // search domains with which the name was asked for in vain
}
