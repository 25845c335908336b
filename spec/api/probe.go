package api

import "mknet/spec/endpoint"

// ProbeReply is the answer to POST /v1/probe: empty if the packets of all endpoints pass.
type ProbeReply struct {
	Losses []Loss `json:"losses"`
}

// Loss says where the probe of an endpoint has ended.
type Loss struct {
	Generation endpoint.Generation `json:"generation"` // zero with Pool
	// Pool is set if a new endpoint would have the loss, such as "pool pods".
	Pool    string    `json:"pool,omitempty"`
	Step    ProbeStep `json:"step"`
	Why     string    `json:"why"`
	Inspect string    `json:"inspect,omitempty"` // a command that shows the cause
	// Denied is true if a policy, a setting or a quota of mknet has stopped the packet. That is no outage.
	Denied bool `json:"denied,omitempty"`
	// Rule is set if the kernel has named another program's rule in nf_tables.
	Rule *DroppingRule `json:"rule,omitempty"`
	// Reason is Diverted, TTLExpires, NoRoute, NoRouteBack, or one of those below.
	Reason endpoint.Reason `json:"reason,omitempty"`
	// Hop is the route, or the rule of another program, that has caused the loss.
	Hop *TraceStation `json:"hop,omitempty"`
}

// The reasons that only a Loss has.
const (
	RuleDrops endpoint.Reason = "rule-drops"  // a rule of another program drops the packet
	SkipsNAT  endpoint.Reason = "skips-nat"   // a rule of another program keeps the packet from mknet's NAT
	NoNATPort endpoint.Reason = "no-nat-port" // NAT finds no free port towards the peer
	Lost      endpoint.Reason = "lost"        // any other cause
)

// DroppingRule is a rule that has dropped the probe, in the terms of nft.
type DroppingRule struct {
	Family string `json:"family"`
	Table  string `json:"table"`
	Chain  string `json:"chain"`
	Handle uint64 `json:"handle,omitempty"` // 0: the chain's policy
	Hook   string `json:"hook"`             // prerouting, input, or forward for all later ones
	Port   uint16 `json:"port,omitempty"`   // of the host, in the hook input
}

// ProbeStep is a part of the probe's way.
type ProbeStep string

// The steps, in their order.
const (
	StepNamespace ProbeStep = "namespace" // between a child and the host
	StepHost      ProbeStep = "host"      // the host's rules and routes
	StepNAT       ProbeStep = "nat"
	StepUplink    ProbeStep = "uplink"
	StepReply     ProbeStep = "reply" // from the uplink to the endpoint
	StepDNS       ProbeStep = "dns"   // a query to the endpoint's DNS servers, or its reply
	StepPort      ProbeStep = "port"  // from the uplink to a published port; it degrades no endpoint
)

// ProbeSteps returns the steps in which an endpoint can have an outage.
func ProbeSteps() []ProbeStep {
	return []ProbeStep{StepNamespace, StepHost, StepNAT, StepUplink, StepReply, StepDNS}
}
