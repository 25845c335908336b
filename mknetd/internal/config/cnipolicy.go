package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	strict "sigs.k8s.io/json"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// IsOurPlugin reports whether mk-cni is installed under this name.
func IsOurPlugin(name string) bool { return name == "mk-cni" || name == "multikernel" }

// CheckListsOf returns an error if a CNI list of the request's network has lost a key, and the endpoint would be more
// open for that. The request must have its defaults.
func CheckListsOf(req api.CreateRequest) error {
	lacking := slices.DeleteFunc(slices.Clone(confinements), func(c confinement) bool { return !c.matters(req) })
	if len(lacking) == 0 {
		return nil
	}
	for _, dir := range cniDirs {
		for _, file := range CNIFiles(dir) {
			text := readSmallFile(file)
			var list struct{ Name string }
			if json.Unmarshal(text, &list) != nil || list.Name != req.Network {
				continue
			}
			if err := findLost(text, lacking); err != nil {
				return fmt.Errorf("the CNI list of network %s in %s %w", req.Network, file, err)
			}
		}
	}
	return nil
}

// confinement is a key of mk-cni's entry without which an endpoint is open.
type confinement struct {
	key, noun string
	fields    []string // mknet's object has one of these; other plugins use the same key for other values
	closed    any      // the value that confines, if the key takes no object
	matters   func(api.CreateRequest) bool
}

var confinements = []confinement{
	{
		key: "policy", noun: "a policy", fields: []string{"egressDefault", "egress", "ingress", "spec"},
		matters: lacksPolicy,
	},
	{key: "list", noun: "an allow list", fields: []string{"entries"}, matters: lacksPolicy},
	{key: "hostAccess", noun: `"hostAccess": "deny"`, closed: string(endpoint.Deny), matters: reachesHost},
	{key: "publishPorts", noun: `"publishPorts": false`, closed: false, matters: publishesPorts},
}

func lacksPolicy(req api.CreateRequest) bool { return req.Policy == "" }
func reachesHost(req api.CreateRequest) bool { return req.HostAccess == endpoint.Allow }

// publishesPorts returns false for a pod without NAT, on which publishPorts has no effect.
func publishesPorts(req api.CreateRequest) bool {
	return req.Publishes && (req.Mode.IsChild() || req.IPMasq)
}

// CheckListPolicy returns an error if a CNI list has a key that would confine an endpoint, but does not reach mk-cni.
// mk-cni cannot notice that: a runtime gives it only its own entry, with the last of repeated keys.
func CheckListPolicy(text []byte) error { return findLost(text, confinements) }

func findLost(text []byte, wanted []confinement) error {
	var list map[string]any
	repeated, _ := strict.UnmarshalStrict(text, &list, strict.DisallowDuplicateFields) // no runtime reads a faulty list
	plugins, isList := list["plugins"].([]any)
	if !isList { // libcni makes a list of a single plugin's file
		plugins = []any{list}
		list = nil
	}
	first := slices.IndexFunc(plugins, func(p any) bool { return IsOurPlugin(fmt.Sprint(fieldOf(p, "type"))) })
	if first < 0 {
		return nil
	}
	ours := plugins[first]
	ourPath := ""
	if isList {
		ourPath = fmt.Sprintf("plugins[%d].", first)
	}
	for _, c := range wanted {
		for _, err := range repeated {
			field, ok := errors.AsType[strict.FieldError](err)
			isOurKey := ok && strings.HasPrefix(field.FieldPath(), ourPath+c.key)
			if isOurKey && c.isLostByRepeat(text, ours) {
				return fmt.Errorf("loses %s: %w; keep one of them", c.noun, err)
			}
		}
		cure := fmt.Sprintf("move it to the key %q of mk-cni's entry", c.key)
		switch other := slices.IndexFunc(plugins, c.isIn); {
		case c.isIn(ours), c.closed != nil && fieldOf(ours, c.key) != nil:
		case c.isIn(list) || c.isIn(list["runtimeConfig"]):
			return fmt.Errorf(`loses %s, which stands beside "plugins": %s`, c.noun, cure)
		case other >= 0:
			return fmt.Errorf("loses %s, which belongs to the plugin %q: %s", c.noun, fieldOf(plugins[other], "type"), cure)
		case c.isIn(fieldOf(ours, "runtimeConfig")) && fieldOf(ours, "capabilities") != nil:
			return fmt.Errorf("loses %s, because the runtime replaces runtimeConfig: %s", c.noun, cure)
		}
	}
	return findNested(ours, wanted)
}

// findNested looks into the objects of mk-cni's entry in which mk-cni ignores unknown keys.
func findNested(entry any, wanted []confinement) error {
	args := fieldOf(entry, "args")
	objects := []any{
		args, fieldOf(args, "cni"), fieldOf(entry, "ipam"), fieldOf(entry, "dns"), fieldOf(entry, "capabilities"),
	}
	for _, c := range wanted {
		if c.closed == nil { // mk-cni refuses a nested policy or list itself
			continue
		}
		if fieldOf(entry, c.key) == nil && slices.ContainsFunc(objects, c.isIn) {
			return fmt.Errorf("loses %s, which stands inside another key: move it to the top of mk-cni's entry", c.noun)
		}
	}
	return nil
}

func (c confinement) isIn(object any) bool {
	value := fieldOf(object, c.key)
	if c.closed != nil {
		return value == c.closed
	}
	return slices.ContainsFunc(c.fields, func(field string) bool { return fieldOf(value, field) != nil })
}

// isLostByRepeat reports whether a repeat of the key in mk-cni's entry can have replaced a value that confines.
func (c confinement) isLostByRepeat(text []byte, ours any) bool {
	if c.closed == nil {
		return true
	}
	pair := strings.ReplaceAll(c.noun, " ", "")
	compact := strings.Join(strings.Fields(string(text)), "")
	return !c.isIn(ours) && strings.Contains(compact, pair)
}

func fieldOf(object any, key string) any {
	fields, _ := object.(map[string]any)
	for name, value := range fields {
		if strings.EqualFold(name, key) {
			return value
		}
	}
	return nil
}
