package policy

import (
	"encoding/json"
	"net/netip"
	"strings"
)

// APIVersion is the apiVersion of every document, in files and in Kubernetes. Kubernetes
// wants a domain name; .internal is reserved for private use, so this one is never sold.
const APIVersion = "mknet.internal/v1"

// Kind is the kind of a document.
type Kind string

// The kinds. A List only contains other documents.
const (
	KindNetworkACL    Kind = "NetworkACL"
	KindSecurityGroup Kind = "SecurityGroup"
	KindAttachment    Kind = "Attachment"
	KindList          Kind = "List"
)

// ParseKind reads a kind from the command line: in any case, in the plural, or short (acl,
// sg).
func ParseKind(s string) (Kind, bool) {
	switch strings.TrimSuffix(strings.ToLower(s), "s") {
	case "networkacl", "acl":
		return KindNetworkACL, true
	case "securitygroup", "sg":
		return KindSecurityGroup, true
	case "attachment":
		return KindAttachment, true
	}
	return "", false
}

// Key names a document. A set has no two documents with the same key.
type Key struct {
	Kind Kind   `json:"kind"`
	Name string `json:"name"`
}

func (k Key) String() string {
	if k == OwnKey {
		return string(k.Kind)
	}
	return string(k.Kind) + "/" + k.Name
}

// Compare orders keys by kind, then name.
func (k Key) Compare(o Key) int {
	if c := strings.Compare(string(k.Kind), string(o.Kind)); c != 0 {
		return c
	}
	return strings.Compare(k.Name, o.Name)
}

// Object is a *NetworkACL, a *SecurityGroup or an *Attachment.
type Object interface {
	Key() Key
}

// Header begins every document.
type Header struct {
	APIVersion string   `json:"apiVersion"`
	Kind       Kind     `json:"kind"`
	Metadata   Metadata `json:"metadata"`
}

// Metadata names a document.
type Metadata struct {
	Name string `json:"name"`
}

// Key returns the key of the document.
func (h Header) Key() Key { return Key{h.Kind, h.Metadata.Name} }

// NetworkACL has ordered rules that allow or deny packets of all endpoints in a subnet.
type NetworkACL struct {
	Header
	Spec NetworkACLSpec `json:"spec"`
}

// NetworkACLSpec has the rules of both directions, in the order of the document.
type NetworkACLSpec struct {
	Ingress []ACLRule `json:"ingress,omitzero"`
	Egress  []ACLRule `json:"egress,omitzero"`
}

// ACLRule is one rule; the lowest priority number that matches decides.
type ACLRule struct {
	Priority uint16       `json:"priority"` // 1 to 65535, unique in its direction
	Action   Action       `json:"action"`
	Protocol Protocol     `json:"protocol"`
	CIDR     netip.Prefix `json:"cidr,omitzero"`  // address of the peer; zero: every peer
	Ports    []PortRange  `json:"ports,omitzero"` // destination ports; nil: every packet
	// Domain is instead of CIDR, and only for egress. A rule that denies it has no protocol.
	Domain  string `json:"domain,omitempty"`
	Private bool   `json:"private,omitempty"`
}

// Action is the result of a rule.
type Action string

// The actions. Documents have no Pass, see Rule.
const (
	Allow Action = "allow"
	Deny  Action = "deny"
	Pass  Action = "pass"
	// Reject is only for EgressDefault. It is Deny, and the sender gets an error at once.
	Reject Action = "reject"
	// Audit is only for EgressDefault. Packets that Deny would drop pass, and get a record.
	Audit Action = "audit"
)

// SecurityGroup has rules that allow packets of the endpoints in the group.
type SecurityGroup struct {
	Header
	Spec SecurityGroupSpec `json:"spec"`
}

// SecurityGroupSpec has the rules of both directions. JSON keeps a slice that is empty but not nil, so that mknetd
// refuses it. Build To, From and Ports from such a slice, and a rule that gets no item cannot allow everything.
type SecurityGroupSpec struct {
	Ingress []GroupIngress `json:"ingress,omitempty"`
	Egress  []GroupEgress  `json:"egress,omitzero"`
	// EgressDefault is for packets that leave an endpoint if none of its groups has an
	// egress rule. Empty means Allow. Reject and Audit also apply to packets that match no rule.
	EgressDefault Action `json:"egressDefault,omitempty"`
	// Deny has entries of an allow list that stay closed, such as "x.example.org". Only an endpoint's own
	// policy can have it. mknetd checks and enforces the entries, so Rules leaves them out.
	Deny []string `json:"deny,omitempty"`
}

// IgnoresEgress reports whether the spec has neither an egress rule nor a default.
func (s SecurityGroupSpec) IgnoresEgress() bool { return len(s.Egress) == 0 && s.EgressDefault == "" }

// GroupIngress allows packets from any of its peers.
type GroupIngress struct {
	From     []Peer      `json:"from,omitzero"` // nil: every peer
	Protocol Protocol    `json:"protocol"`
	Ports    []PortRange `json:"ports,omitzero"` // destination ports; nil: every packet
}

// GroupEgress allows packets to any of its peers.
type GroupEgress struct {
	To       []Peer      `json:"to,omitzero"` // nil: every peer
	Protocol Protocol    `json:"protocol"`
	Ports    []PortRange `json:"ports,omitzero"` // destination ports; nil: every packet
}

// Peer is a range of addresses, the endpoints in a group or, for egress, a Domain.
type Peer struct {
	CIDR    netip.Prefix `json:"cidr,omitzero"`
	Group   *Ref         `json:"securityGroupRef,omitempty"`
	Domain  string       `json:"domain,omitempty"`
	Private bool         `json:"private,omitempty"`
	Address netip.Addr   `json:"address,omitzero"` // see Domain
}

// Ref names another document.
type Ref struct {
	Name string `json:"name"`
}

// Attachment connects policies with endpoints: a NetworkACL with subnets and pools,
// SecurityGroups with endpoints.
type Attachment struct {
	Header
	Spec AttachmentSpec `json:"spec"`
}

// AttachmentSpec has one of the two parts, or both.
type AttachmentSpec struct {
	NetworkACL *Ref           `json:"networkACLRef,omitempty"`
	Subnets    []netip.Prefix `json:"subnets,omitempty"`
	Pools      []string       `json:"pools,omitempty"` // names of pools in mknetd's configuration, or ChildPool

	SecurityGroups []Ref      `json:"securityGroupRefs,omitempty"`
	Endpoints      []Selector `json:"endpoints,omitempty"`
}

// ChildPool is the name of the pool for child kernels.
const ChildPool = "children"

// Selector selects endpoints. At least one field must be set. An empty field matches all,
// and "*" in a field matches any text.
type Selector struct {
	Network   string `json:"network,omitempty"`   // CNI network name
	Namespace string `json:"namespace,omitempty"` // of the pod
	Name      string `json:"name,omitempty"`      // see Endpoint.Name
}

// PortRange is a range of destination ports, From and To included.
type PortRange struct {
	From, To uint16
}

// MarshalJSON writes the range as in documents.
func (r PortRange) MarshalJSON() ([]byte, error) {
	if r.From == r.To {
		return json.Marshal(struct {
			Port uint16 `json:"port"`
		}{r.From})
	}
	type bounds struct {
		From uint16 `json:"from"`
		To   uint16 `json:"to"`
	}
	return json.Marshal(struct {
		Range bounds `json:"portRange"`
	}{bounds(r)})
}
