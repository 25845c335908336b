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

// CheckListPolicy returns an error if a CNI list has a policy that does not reach mk-cni. mk-cni
// cannot notice that: a runtime gives it only its own entry, with the last of repeated keys.
func CheckListPolicy(text []byte) error {
	var list map[string]any
	repeated, _ := strict.UnmarshalStrict(text, &list, strict.DisallowDuplicateFields) // no runtime reads a faulty list
	plugins, _ := list["plugins"].([]any)
	first := slices.IndexFunc(plugins, func(p any) bool { return IsOurPlugin(fmt.Sprint(fieldOf(p, "type"))) })
	if first < 0 {
		return nil
	}
	for _, err := range repeated {
		if field, ok := errors.AsType[strict.FieldError](err); ok && strings.HasPrefix(field.FieldPath(), fmt.Sprintf("plugins[%d].policy", first)) {
			return fmt.Errorf("loses a policy: %w; keep one of them", err)
		}
	}
	const cure = `move it to the key "policy" of mk-cni's entry`
	ours := plugins[first]
	switch other := slices.IndexFunc(plugins, hasPolicy); {
	case hasPolicy(ours):
	case hasPolicy(list) || hasPolicy(list["runtimeConfig"]):
		return errors.New(`loses a policy, which stands beside "plugins": ` + cure)
	case other >= 0:
		return fmt.Errorf("loses a policy, which belongs to the plugin %q: %s", fieldOf(plugins[other], "type"), cure)
	case hasPolicy(fieldOf(ours, "runtimeConfig")) && fieldOf(ours, "capabilities") != nil:
		return errors.New("loses a policy, because the runtime replaces runtimeConfig: " + cure)
	}
	return nil
}

// hasPolicy looks for mknet's fields, because other plugins have a key "policy" too.
func hasPolicy(object any) bool {
	p := fieldOf(object, "policy")
	return slices.ContainsFunc([]string{"egressDefault", "egress", "ingress", "spec"}, func(key string) bool { return fieldOf(p, key) != nil })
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
