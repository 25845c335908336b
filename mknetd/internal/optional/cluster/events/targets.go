package events

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"time"

	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/api"
)

const (
	// A message names this many of the first targets, and then the latest ones.
	firstTargets   = 5
	shownNameBytes = 64
	// rememberedTargets limits the memory for telling a new target from a repeated one.
	rememberedTargets = 256
)

// otherPolicy matches the rules of flow records that no allow list can overrule.
var otherPolicy = lazyre.New(`^(NetworkACL|(Cluster)?NetworkPolicy|firewall)`)

// wording describes a kind of Event that lists targets.
type wording struct {
	reason       string
	opening      string
	shownTargets int
	identity     string // with the pod's UID, it gives the Event's name
}

var (
	deniedWording = wording{reason: "EgressDenied", opening: "denied: ", shownTargets: 10}
	// A tenant completes a list from this Event, so it shows more.
	auditedWording = wording{reason: "EgressAudited", opening: "would be denied: ", shownTargets: 40, identity: "audit"}
)

// tally sums up flows for one Event.
type tally struct {
	wording
	count       int32
	first, last time.Time
	shown       []string
	known       []string
}

// add returns true if the flow has a new target.
func (t *tally) add(f api.Flow) bool {
	t.count = min(t.count, math.MaxInt32-1) + 1
	t.first = cmp.Or(t.first, f.Time)
	t.last = f.Time

	target := targetOf(f)
	if slices.Contains(t.shown, target) {
		return false
	}
	t.shown = append(t.shown, target)
	for len(t.shown) > t.shownTargets || len(t.message()) > maxMessageBytes {
		t.shown = slices.Delete(t.shown, firstTargets, firstTargets+1)
	}
	if slices.Contains(t.known, target) {
		return false
	}
	if len(t.known) == rememberedTargets {
		t.known = t.known[1:]
	}
	t.known = append(t.known, target)
	return true
}

func (t *tally) message() string { return t.opening + strings.Join(t.shown, ", ") }

// byHostAliases is the note for a connection to an address that no lookup has opened.
const byHostAliases = "hostAliases bypass DNS, so no name opens this address"

// asListed gives a connection to a Service the name that the tenant has written.
func asListed(f api.Flow, spellings map[string]string) api.Flow {
	if f.Protocol == api.FlowDNS {
		return f
	}
	ofClusterIP := spellings[f.Peer.String()]
	f.Name = cmp.Or(spellings[f.Name], ofClusterIP, f.Name)
	f.Private = f.Private && ofClusterIP == "" // its entry needs no /private
	if alias := spellings[kubepod.AliasKey(f.Peer)]; f.Name == "" && alias != "" {
		f.Name = alias
		f.Private = false
		f.Note = byHostAliases
	}
	return f
}

// targetOf describes a denial. The sandbox chooses the name, but the record has escaped it. Of a
// policy it names only the kind, because a tenant may lack the right to read it.
func targetOf(f api.Flow) string {
	text := f.Name
	if len(text) > shownNameBytes {
		text = "..." + text[len(text)-shownNameBytes:]
	}
	if f.Protocol == api.FlowDNS {
		text = cmp.Or(text, ".")
	} else {
		text = connectionTo(cmp.Or(text, f.Peer.String()), f)
	}
	if kind := otherPolicy().FindString(f.Rule); kind != "" {
		text += " (by " + kind + ")"
	} else if f.Note == byHostAliases {
		text += " (" + byHostAliases + ")"
	}
	return text
}

// connectionTo has the form of a list's entry.
func connectionTo(host string, f api.Flow) string {
	text := host
	if f.Port != 0 {
		text = net.JoinHostPort(host, fmt.Sprint(f.Port))
	}
	text += "/" + f.Protocol
	if f.Private && f.Name != "" {
		text += "/private"
	}
	return text
}
