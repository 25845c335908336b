package policy

import "fmt"

// Reason is a step or the end of a packet's path, as traces and counters name it.
type Reason uint16

// A number never gets another meaning.
const (
	Entered Reason = 100 // the eBPF program has got the packet

	NoTable       Reason = 202 // a table of the endpoint is missing: denied
	NoFragment    Reason = 204 // the program has not seen the first fragment
	ConntrackMiss Reason = 208 // unknown flow: the rules are evaluated
	ConntrackHit  Reason = 209 // known flow, and no rule has changed
	ConntrackOld  Reason = 210 // known flow, but rules have changed: evaluated again
	ConntrackFull Reason = 211 // allowed, but there was no room to remember the flow
	Related       Reason = 212 // an ICMP error about a known flow
	FlowLimit     Reason = 213 // allowed, but the endpoint has too many flows to remember this one
	NoRelay       Reason = 214 // an http rule needs the relay, and none runs
	NoProxies     Reason = 215 // the port is that of the key proxy, whose addresses are not known yet

	// Each tier has two reasons, see Tier.
	ACLPass      Reason = 300
	ACLDrop      Reason = 301
	GroupPass    Reason = 302
	GroupDrop    Reason = 303
	AdminPass    Reason = 304
	AdminDrop    Reason = 305
	NetworkPass  Reason = 306
	NetworkDrop  Reason = 307
	BaselinePass Reason = 308
	BaselineDrop Reason = 309

	ParseDrop    Reason = 310 // the header or the ports cannot be read
	FrameDrop    Reason = 311 // not IPv4 or ARP, or with a VLAN tag
	NotEnforced  Reason = 312 // no policy applies in this direction
	ProbeAllowed Reason = 313 // the node sends it, and probes are allowed
	Audited      Reason = 314 // the groups would deny it, but their egressDefault is audit

	Redirected  Reason = 500 // to the local endpoint's host link
	RedirectedP Reason = 501 // into the local endpoint (bpf_redirect_peer)
	ToHostStack Reason = 502
	Dropped     Reason = 503
	ToEndpoint  Reason = 504 // from the host stack to the endpoint
	ToRelay     Reason = 505 // which connects to the server in the endpoint's name
)

var reasonNames = map[Reason]string{
	Entered:    "entered",
	NoTable:    "policy table missing",
	NoFragment: "first fragment not seen", ConntrackMiss: "conntrack miss", ConntrackHit: "conntrack hit",
	ConntrackOld: "conntrack entry judged again", ConntrackFull: "conntrack full", Related: "related to a live flow",
	FlowLimit: "endpoint at its limit of flows",
	NoProxies: "the port of the key proxy is closed until mknetd names knows the proxy's addresses",
	NoRelay:   "the HTTP relay does not run (it is a part of mknetd names)",
	ToRelay:   "to the HTTP relay, which sends it again",
	ACLPass:   "acl pass", ACLDrop: "acl drop", GroupPass: "sg pass", GroupDrop: "sg drop",
	AdminPass: "admin pass", AdminDrop: "admin drop", NetworkPass: "networkpolicy pass", NetworkDrop: "networkpolicy drop",
	BaselinePass: "baseline pass", BaselineDrop: "baseline drop",
	ParseDrop: "policy drop (header unreadable)", FrameDrop: "policy drop (not IPv4)", NotEnforced: "no policy", ProbeAllowed: "probe from the node",
	Audited:    "sg audit",
	Redirected: "redirected", RedirectedP: "redirected to peer", ToHostStack: "to the host stack", Dropped: "dropped", ToEndpoint: "to the endpoint",
}

func (r Reason) String() string {
	if name, ok := reasonNames[r]; ok {
		return name
	}
	return fmt.Sprintf("reason %d", uint16(r))
}

// Tier returns the tier that gave the reason, if one did.
func (r Reason) Tier() (t Tier, ok bool) {
	return Tier((r - ACLPass) / 2), ACLPass <= r && r < ParseDrop
}
