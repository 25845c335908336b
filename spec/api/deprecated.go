package api

// This file has the bodies of the routes that only release 0.1 documents. New programs
// use Differences, TraceReply and mknetd's log. See spec/old-releases.md.

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"mknet/spec/endpoint"
)

// Inventory is the reply to GET /v1/inventory.
type Inventory struct {
	Items []InventoryItem `json:"items"`
}

// InventoryItem is a kernel object.
type InventoryItem struct {
	Kind       string              `json:"kind"`
	Object     string              `json:"object"`
	Where      string              `json:"where"`
	Generation endpoint.Generation `json:"generation,omitzero"`
	Status     InventoryStatus     `json:"status"`
	Problem    string              `json:"problem,omitempty"`
	Inspect    string              `json:"inspect,omitempty"`
}

// InventoryStatus compares a kernel object with its record.
type InventoryStatus string

// The values of InventoryStatus.
const (
	Recorded InventoryStatus = "recorded"
	Shared   InventoryStatus = "shared"
	Orphan   InventoryStatus = "orphan"
	Missing  InventoryStatus = "missing"
	Altered  InventoryStatus = "altered"
)

// EventList is the reply to GET /v1/events. Lost counts older events that mknetd has forgotten.
type EventList struct {
	Instance string  `json:"instance"`
	Lost     uint64  `json:"lost"`
	Events   []Event `json:"events"`
}

// EventsAfter names the last event that a caller has. The zero value asks for all.
type EventsAfter struct {
	Instance string
	Seq      uint64
}

// Event is a change that mknetd made. Each Instance of mknetd counts Seq from 1.
type Event struct {
	Instance   string              `json:"instance"`
	Seq        uint64              `json:"seq"`
	At         time.Time           `json:"at"`
	Kind       EventKind           `json:"kind"`
	What       string              `json:"what"`
	Endpoint   string              `json:"endpoint,omitempty"`
	Generation endpoint.Generation `json:"generation,omitzero"`
	State      endpoint.State      `json:"state,omitempty"`
	Object     *ChangedObject      `json:"object,omitempty"`
	Peer       *endpoint.Process   `json:"peer,omitempty"`
	Details    map[string]string   `json:"details,omitempty"`
}

// EventKind says what an Event is about.
type EventKind string

// The values of EventKind.
const (
	EventDaemon   EventKind = "daemon"
	EventEndpoint EventKind = "endpoint"
	EventObject   EventKind = "object"
	EventLost     EventKind = "lost"
)

// ChangedObject is the kernel object of an Event.
type ChangedObject struct {
	Kind  string `json:"kind"`
	Name  string `json:"name"`
	Where string `json:"where"`
}

// WayRequest is the query of GET /v1/explain.
type WayRequest struct {
	From, To   string
	Port       int
	Protocol   string
	SourcePort int
	SizeBytes  int
}

// Explanation is the reply to GET /v1/explain: a TraceReply in another form.
type Explanation struct {
	From       netip.Addr       `json:"from"`
	To         netip.Addr       `json:"to"`
	Protocol   string           `json:"protocol"`
	Port       int              `json:"port,omitempty"`
	SourcePort int              `json:"sourcePort,omitempty"`
	SizeBytes  int              `json:"sizeBytes,omitempty"`
	Way        []ExplainStep    `json:"way"`
	Back       []ExplainStep    `json:"back"`
	Faults     []endpoint.Fault `json:"faults"`
	NotJudged  []ExplainStep    `json:"notJudged"`
	Verdict    Outcome          `json:"verdict"`
	Because    string           `json:"because"`
}

// ExplainStep is a TraceStation. Its Rules are empty, because Why names the rule.
type ExplainStep struct {
	Where   string  `json:"where"`
	Object  string  `json:"object"`
	Outcome Outcome `json:"outcome"`
	Why     string  `json:"why"`
	Rules   []Rule  `json:"rules,omitempty"`
	Inspect string  `json:"inspect,omitempty"`
}

// Rule is a rule of iptables.
type Rule struct {
	Chain   string `json:"chain"`
	Number  int    `json:"number"`
	Text    string `json:"text"`
	Matches string `json:"matches"`
}

// ExplainRequest is the body of POST /v1/policy/explain.
type ExplainRequest struct {
	From     string `json:"from"`
	To       string `json:"to"`
	Protocol string `json:"protocol,omitempty"`
	Port     uint16 `json:"port,omitempty"`
}

// PolicyExplanation is the policies' verdict on the first packet of a flow.
type PolicyExplanation struct {
	From    netip.Addr    `json:"from"`
	To      netip.Addr    `json:"to"`
	Allowed bool          `json:"allowed"`
	Points  []PolicyPoint `json:"points"`
}

// PolicyPoint is the verdict at the sender or the receiver. Its last step decided.
type PolicyPoint struct {
	Direction string       `json:"direction"`
	Endpoint  netip.Addr   `json:"endpoint"`
	Allowed   bool         `json:"allowed"`
	Steps     []PolicyStep `json:"steps"`
}

// PolicyStep is the verdict of a NetworkACL, or of all SecurityGroups.
type PolicyStep struct {
	Layer    string `json:"layer"`
	Reason   uint16 `json:"reason"`
	Name     string `json:"name"`
	Policy   string `json:"policy,omitempty"`
	Rule     string `json:"rule,omitempty"`
	Priority uint16 `json:"priority,omitempty"`
	Why      string `json:"why"`
}

// TraceLine is a line of the reply to a TraceRequest with Port, Probe or TimeoutSeconds.
type TraceLine struct {
	Begin *TraceBegin `json:"begin,omitempty"`
	Event *TraceEvent `json:"event,omitempty"`
	Note  *TraceNote  `json:"note,omitempty"`
	End   *TraceEnd   `json:"end,omitempty"`
}

// TraceBegin is the first TraceLine.
type TraceBegin struct {
	At       time.Time  `json:"at"`
	Node     string     `json:"node"`
	From     netip.Addr `json:"from"`
	To       netip.Addr `json:"to"`
	Protocol string     `json:"protocol"`
	Port     uint16     `json:"port,omitempty"`
	Until    time.Time  `json:"until"`
}

// TraceEvent is a TraceStation in a TraceLine.
type TraceEvent struct {
	At       time.Time  `json:"at"`
	Node     string     `json:"node"`
	Packet   int        `json:"packet"`
	Hook     string     `json:"hook"`
	Point    string     `json:"point,omitempty"`
	Endpoint netip.Addr `json:"endpoint,omitzero"`
	Code     uint16     `json:"code"`
	Name     string     `json:"name"`

	Source          netip.Addr `json:"source"`
	Destination     netip.Addr `json:"destination"`
	SourcePort      uint16     `json:"sourcePort,omitempty"`
	DestinationPort uint16     `json:"destinationPort,omitempty"`
	TCPFlags        string     `json:"tcpFlags,omitempty"`
	Reply           bool       `json:"reply"`
	Bytes           int        `json:"bytes"`

	Outcome string `json:"outcome,omitempty"`
	Policy  string `json:"policy,omitempty"`
	Rule    string `json:"rule,omitempty"`

	Table   string `json:"table,omitempty"`
	Chain   string `json:"chain,omitempty"`
	Number  int    `json:"number,omitempty"`
	Handle  uint64 `json:"handle,omitempty"`
	Verdict string `json:"verdict,omitempty"`
}

// TraceNote is a remark in a TraceLine.
type TraceNote struct {
	At    time.Time `json:"at"`
	Node  string    `json:"node"`
	About string    `json:"about"`
	Text  string    `json:"text"`
}

// TraceEnd is the last TraceLine.
type TraceEnd struct {
	At      time.Time `json:"at"`
	Verdict Outcome   `json:"verdict"`
	Because string    `json:"because"`
	Events  int       `json:"events"`
	Lost    uint64    `json:"lost"`
}

// The values of Event.What for kernel objects.
const (
	ObjectMade     = "made"
	ObjectRepaired = "repaired"
	ObjectRemoved  = "removed"
)

// Broken is the verdict of an Explanation if the packet does not pass and a kernel object
// of an endpoint is missing or wrong.
const Broken Outcome = "broken"

// MaxDepth is deeper than the nesting of any request.
const MaxDepth = 32

// Clean reports whether kernel and records agree.
func (inv Inventory) Clean() bool {
	return !slices.ContainsFunc(inv.Items, func(it InventoryItem) bool { return it.Status != Recorded && it.Status != Shared })
}

// Place names the firewall rule of an event.
func (ev TraceEvent) Place() string {
	chain := ev.Table + " " + ev.Chain
	switch {
	case ev.Number > 0:
		return fmt.Sprintf("%s %d: %s", chain, ev.Number, ev.Rule)
	case ev.Rule != "":
		return chain + " " + ev.Rule
	case ev.Handle > 0:
		return fmt.Sprintf("%s handle %d", chain, ev.Handle)
	}
	return chain
}

// Codes returns all error codes.
//
// Deprecated: A later mknetd may have more. Use the constants.
func Codes() []Code { return slices.Sorted(maps.Keys(mapping)) }

// DecodeReply reads a reply, and ignores unknown fields.
//
// Deprecated: Use [json.Unmarshal].
func DecodeReply(data []byte, v any) error {
	if err := checkObject(data); err != nil {
		return err
	}
	return json.Unmarshal(data, v)
}
