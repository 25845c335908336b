package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	strict "sigs.k8s.io/json"
)

// IsOurPlugin reports whether mk-cni is installed under this name.
func IsOurPlugin(name string) bool { return name == "mk-cni" || name == "multikernel" }

// CheckListsOf calls CheckListPolicy for the lists of a network in cniDirs.
func CheckListsOf(network string) error {
	for _, dir := range cniDirs {
		for _, text := range readJSON[json.RawMessage](dir + "/*.conflist") {
			var list struct{ Name string }
			if json.Unmarshal(text, &list) != nil || list.Name != network {
				continue
			}
			if err := CheckListPolicy(text); err != nil {
				return fmt.Errorf("the CNI list of network %s in %s %w", network, dir, err)
			}
		}
	}
	return nil
}

// confinement is a key of mk-cni's entry without which an endpoint is open.
type confinement struct {
	key, noun string
	fields    []string // mknet's value has one of these; other plugins use the same key for other values
}

var confinements = []confinement{
	{key: "policy", noun: "a policy", fields: []string{"egressDefault", "egress", "ingress", "spec"}},
	{key: "list", noun: "an allow list", fields: []string{"entries"}},
}

// CheckListPolicy returns an error if a CNI list has a policy or an allow list that does not reach mk-cni. mk-cni
// cannot notice that: a runtime gives it only its own entry, with the last of repeated keys.
func CheckListPolicy(text []byte) error {
	var list map[string]any
	repeated, _ := strict.UnmarshalStrict(text, &list, strict.DisallowDuplicateFields) // no runtime reads a faulty list
	plugins, _ := list["plugins"].([]any)
	first := slices.IndexFunc(plugins, func(p any) bool { return IsOurPlugin(fmt.Sprint(fieldOf(p, "type"))) })
	if first < 0 {
		return nil
	}
	ours := plugins[first]
	for _, c := range confinements {
		for _, err := range repeated {
			field, ok := errors.AsType[strict.FieldError](err)
			if ok && strings.HasPrefix(field.FieldPath(), fmt.Sprintf("plugins[%d].%s", first, c.key)) {
				return fmt.Errorf("loses %s: %w; keep one of them", c.noun, err)
			}
		}
		cure := fmt.Sprintf("move it to the key %q of mk-cni's entry", c.key)
		switch other := slices.IndexFunc(plugins, c.isIn); {
		case c.isIn(ours):
		case c.isIn(list) || c.isIn(list["runtimeConfig"]):
			return fmt.Errorf(`loses %s, which stands beside "plugins": %s`, c.noun, cure)
		case other >= 0:
			return fmt.Errorf("loses %s, which belongs to the plugin %q: %s", c.noun, fieldOf(plugins[other], "type"), cure)
		case c.isIn(fieldOf(ours, "runtimeConfig")) && fieldOf(ours, "capabilities") != nil:
			return fmt.Errorf("loses %s, because the runtime replaces runtimeConfig: %s", c.noun, cure)
		}
	}
	return nil
}

func (c confinement) isIn(object any) bool {
	value := fieldOf(object, c.key)
	return slices.ContainsFunc(c.fields, func(field string) bool { return fieldOf(value, field) != nil })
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
