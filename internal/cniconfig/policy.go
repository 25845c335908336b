package cniconfig

// An endpoint without its policy is open. So mk-cni refuses input that seems to be meant as a
// policy or an allow list, even in places where it ignores other slips.

import (
	"cmp"
	"encoding/json"
	"errors"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/spec/endpoint"
)

const (
	misplaced     = `has no effect here, so the endpoint could stay open: put the rules into mk-cni's key "policy", or into runtimeConfig.policy`
	misplacedList = `has no effect here, so the endpoint could stay open: move it to mk-cni's key "list"`
	misplacedKey  = "has no effect here, so the endpoint could stay open: move it to the top of mk-cni's entry"
	unset         = "would leave the endpoint open: give it a value, or leave the key out"

	// searchDepth reaches args.cni.NAME.egressDefault. Each level reads its text again.
	searchDepth = 3
)

// readPolicy takes any object but an empty one. mknetd checks the rules.
func readPolicy(raw json.RawMessage, into *endpoint.Policy) error {
	if err := json.Unmarshal(raw, into); err != nil {
		return err
	}
	if *into == "{}" {
		return errors.New("is empty, which would allow all egress: add egressDefault with reject, deny or allow")
	}
	return nil
}

// checkConfinement looks at a top-level key, after all keys have been read. A template writes
// null for an unset variable.
func (p *parser) checkConfinement(m member) {
	switch m.key {
	case "policy", "list", "hostAccess":
		if m.isNull() && (m.key != "hostAccess" || !p.Mode.IsChild()) {
			p.add(types.ErrInvalidNetworkConfig, m.key, m.raw, unset)
		}
	case "publishPorts":
		if m.isNull() && p.publishesPorts() {
			p.add(types.ErrInvalidNetworkConfig, m.key, m.raw, unset)
		}
	case "capabilities":
		for _, c := range m.members() {
			if isAllowList(c.key, string(c.raw)) {
				p.add(types.ErrInvalidNetworkConfig, "capabilities."+clip(c.key), c.raw, misplacedList)
			}
			p.checkDeclared(c, "policy", p.Runtime.Policy != "")
			p.checkDeclared(c, "list", p.Runtime.List != "")
			p.ExpectsList = p.ExpectsList || c.key == "list" && string(c.raw) == "true"
		}
	case "runtimeConfig":
		for _, c := range m.members() {
			switch key := "runtimeConfig." + clip(c.key); {
			case strings.EqualFold(c.key, "list"):
				if c.isNull() && !p.IsConfined() {
					p.add(types.ErrInvalidNetworkConfig, key, c.raw, unset)
				}
			case policyKey.meant(c.key) == "":
				p.findMisplaced(key, c, searchDepth)
			case c.isNull() && p.Request.BasePolicy == "" && p.Runtime.Policy == "":
				p.add(types.ErrInvalidNetworkConfig, key, c.raw, unset)
			}
		}
	case "args", "dns", "ipam":
		p.findMisplaced(m.key, m, searchDepth)
	}
}

// checkDeclared refuses a capability that only resembles this one. Runtimes compare the name exactly, and pass nothing
// on without a match.
func (p *parser) checkDeclared(c member, name string, passed bool) {
	exact := c.key == name && string(c.raw) == "true"
	if strings.EqualFold(c.key, name) && !exact && string(c.raw) != "false" && !passed {
		p.add(types.ErrInvalidNetworkConfig, "capabilities."+c.key, c.raw,
			"must be %q: true, or the runtime passes no %[1]s", name)
	}
}

// IsConfined reports whether the endpoint has a list, a policy of the runtime, or one of the network that limits
// egress. Ingress rules and denials leave all other sites open.
func (c Config) IsConfined() bool {
	var base struct {
		Egress        []json.RawMessage
		EgressDefault string
	}
	_ = json.Unmarshal([]byte(c.Request.BasePolicy), &base) // mknetd names a fault
	limitsEgress := len(base.Egress) > 0 || cmp.Or(base.EgressDefault, "allow") != "allow"
	return c.Request.List != "" || c.Runtime.List != "" || c.Runtime.Policy != "" || limitsEgress
}

// findMisplaced spares the labels and keys of other programs that are only called "policy" or "list".
func (p *parser) findMisplaced(path string, parent member, depth int) {
	ours := strings.EqualFold(path, "args") || strings.EqualFold(path, "args.cni")
	for _, m := range parent.members() {
		key := path + "." + clip(m.key)
		switch {
		case strings.HasPrefix(m.key, "_"):
		case plain(m.key) == "egressdefault",
			policyKey.meant(m.key) != "" && (mentionsRules(string(m.raw)) || ours && (m.isNull() || m.raw[0] == '{')):
			p.add(types.ErrInvalidNetworkConfig, key, m.raw, misplaced)
		case isAllowList(m.key, string(m.raw)):
			p.add(types.ErrInvalidNetworkConfig, key, m.raw, misplacedList)
		case ours && closesAccess(m) && p.leavesOpen(m):
			p.add(types.ErrInvalidNetworkConfig, key, m.raw, misplacedKey)
		case ours && closesAccess(m): // only mknetd knows the default of a child
			p.warn(key, m.raw, misplacedKey)
		case depth > 1:
			p.findMisplaced(key, m, depth-1)
		}
	}
}

// closesAccess recognizes the values of hostAccess and publishPorts that confine an endpoint.
func closesAccess(m member) bool {
	pair := plain(m.key) + ":" + string(m.raw)
	return pair == `hostaccess:"deny"` || pair == "publishports:false"
}

// leavesOpen reports whether the endpoint is open in the respect that a misplaced key of closesAccess would close.
func (p *parser) leavesOpen(m member) bool {
	if plain(m.key) == "publishports" {
		return p.publishesPorts()
	}
	return p.Request.HostAccess == endpoint.Allow || (p.Request.HostAccess == "" && p.Mode.IsPod())
}

// publishesPorts is false for a pod without NAT, on which the key has no effect.
func (p *parser) publishesPorts() bool {
	return p.Request.Publishes && (p.Mode.IsChild() || p.Masquerade)
}

// mentionsRules recognizes a policy in JSON or YAML, also inside a string.
func mentionsRules(text string) bool {
	text = unquoted(text)
	return strings.Contains(text, "egress:") || strings.Contains(text, "ingress:") || strings.Contains(text, "egressdefault:")
}

// isAllowList recognizes the key "list" with its entries, in JSON or YAML, also inside a string.
func isAllowList(key, value string) bool {
	return listKey.meant(key) != "" && strings.Contains(unquoted(value), "entries:")
}

// unquoted returns text in lower case, without quotes, backslashes and spaces.
func unquoted(text string) string {
	return strings.NewReplacer(`"`, "", `\`, "", " ", "").Replace(strings.ToLower(text))
}

func (m member) isNull() bool { return string(m.raw) == "null" }

// members returns nothing if the value is no object.
func (m member) members() []member {
	all, _ := object(m.raw) // the reader of the key reports a wrong type
	return all
}
