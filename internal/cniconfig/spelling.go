package cniconfig

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/agnivade/levenshtein"
	"github.com/containernetworking/cni/pkg/types"
)

// nested is an object below the top level. encoding/json reads it, which ignores the case of
// keys and drops unknown ones. Runtimes add keys of their own.
// So ADD refuses a key only if it is a misspelling that loses a policy.
type nested struct {
	keys    []string
	mixUps  map[string]string // keys that other places have for ours
	shared  bool              // other programs read it too, so only misspellings are worth a warning
	refuses bool
}

var (
	dnsKeys = nested{
		keys:   []string{"nameservers", "domain", "search", "options"},
		mixUps: map[string]string{"servers": "nameservers", "server": "nameservers", "searchdomains": "search"},
	}
	runtimeDNSKeys = nested{
		keys:   []string{"servers", "searches", "options", "nameservers", "search", "domain"},
		mixUps: map[string]string{"searchdomains": "searches"},
	}
	bandwidthKeys = nested{
		keys:   []string{"ingressRate", "ingressBurst", "egressRate", "egressBurst"},
		mixUps: map[string]string{"ingress": "ingressRate", "egress": "egressRate"},
	}
	// A plugin must ignore arguments that it does not know (CNI CONVENTIONS).
	argsKeys    = nested{keys: []string{"cni"}, mixUps: map[string]string{"ips": "cni.ips"}, shared: true}
	argsCNIKeys = nested{keys: []string{"ips"}, shared: true}
	ipamKeys    = nested{keys: []string{"type"}, shared: true}
	// The runtime may have no value for a capability. But an endpoint without its policy is open.
	capabilityKeys = nested{keys: []string{"bandwidth", "dns", "ips", "ipRanges", "mac", "portMappings"}, shared: true}
	policyKey      = nested{keys: []string{"policy"}, shared: true, refuses: true}
	listKey        = nested{keys: []string{"list"}, shared: true, refuses: true}
)

// checkSpelling looks at the nested objects of a top-level key. tap, guest and runtimeConfig
// itself refuse all unknown keys, and mknetd checks a policy.
func (p *parser) checkSpelling(name string, raw json.RawMessage) {
	switch name {
	case "dns":
		p.checkKeys(name, raw, dnsKeys)
	case "ipam":
		p.checkKeys(name, raw, ipamKeys)
	case "capabilities":
		p.checkKeys(name, raw, capabilityKeys)
		p.checkKeys(name, raw, policyKey)
		p.checkKeys(name, raw, listKey)
	case "args":
		p.checkKeys(name, raw, argsKeys)
		p.checkBelow(name, raw, "cni", argsCNIKeys)
	case "runtimeConfig":
		p.checkBelow(name, raw, "dns", runtimeDNSKeys)
		p.checkBelow(name, raw, "bandwidth", bandwidthKeys)
	}
}

func (p *parser) checkBelow(path string, raw json.RawMessage, key string, n nested) {
	members, _ := object(raw) // the reader of the key reports a wrong type
	for _, m := range members {
		if strings.EqualFold(m.key, key) {
			p.checkKeys(path+"."+m.key, m.raw, n)
		}
	}
}

func (p *parser) checkKeys(path string, raw json.RawMessage, n nested) {
	members, _ := object(raw) // the reader of the key reports a wrong type
	given := map[string]int{}
	for _, m := range members {
		if !isEmpty(m.raw) {
			given[strings.ToLower(m.key)]++
		}
	}
	for _, m := range members {
		if isEmpty(m.raw) || strings.HasPrefix(m.key, "_") {
			continue
		}
		key := path + "." + clip(m.key)
		if slices.ContainsFunc(n.keys, func(k string) bool { return strings.EqualFold(k, m.key) }) {
			if given[strings.ToLower(m.key)] > 1 {
				p.warn(key, m.raw, "is given twice; the last one counts")
			}
			continue
		}
		switch meant := n.meant(m.key); {
		case meant != "" && n.refuses && given[strings.ToLower(meant)] == 0:
			p.add(types.ErrUnsupportedField, key, m.raw, "mk-cni has no such key, did you mean %q", meant)
		case meant != "":
			p.warn(key, m.raw, fmt.Sprintf("is ignored, did you mean %q", meant))
		case !n.shared:
			p.warn(key, m.raw, "is ignored; the keys are "+strings.Join(n.keys, ", "))
		}
	}
}

// meant returns the key of which name is surely a misspelling, or nothing.
func (n nested) meant(name string) string {
	if key, ok := n.mixUps[plain(name)]; ok {
		return key
	}
	key := nearest(name, n.keys)
	swapped := slices.Equal(slices.Sorted(slices.Values([]byte(plain(name)))), slices.Sorted(slices.Values([]byte(plain(key)))))
	if swapped || distance(name, key) <= min(len(key)/3, 2) {
		return key
	}
	return ""
}

// nearest returns the key that a mistyped one probably means, or nothing.
func nearest(name string, keys []string) string {
	best, least := "", len(clip(name))/3+2
	for _, k := range keys {
		if d := distance(name, k); d < least {
			best, least = k, d
		}
	}
	return best
}

// didYouMean returns the end of a message about an unknown key.
func didYouMean(name string, keys []string) string {
	if near := nearest(name, keys); near != "" {
		return fmt.Sprintf(", did you mean %q", near)
	}
	return ""
}

func distance(a, b string) int { return levenshtein.ComputeDistance(plain(a), plain(b)) }

// plain removes the differences between egressRate, egress_rate and egress-rate.
func plain(key string) string {
	return strings.ReplaceAll(strings.ReplaceAll(strings.ToLower(clip(key)), "_", ""), "-", "")
}

func clip(key string) string { return key[:min(len(key), 64)] }

// isEmpty reports whether a value asks for nothing.
func isEmpty(raw json.RawMessage) bool {
	return slices.Contains([]string{"null", `""`, "[]", "{}", "0", "false"}, strings.Join(strings.Fields(string(raw)), ""))
}
