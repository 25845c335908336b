package policy_test

import (
	"fmt"
	"net/netip"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"mknet/spec/policy"
)

// schema is the part of a schema in a CustomResourceDefinition that has fields.
type schema struct {
	Type        string            `json:"type,omitempty"`
	IntOrString bool              `json:"x-kubernetes-int-or-string,omitempty"`
	Properties  map[string]schema `json:"properties,omitempty"`
	Items       *schema           `json:"items,omitempty"`
}

// fields returns the schema of a Go type.
func fields(t reflect.Type) schema {
	integer := schema{Type: "integer"}
	switch t {
	case reflect.TypeFor[netip.Prefix](), reflect.TypeFor[netip.Addr]():
		return schema{Type: "string"}
	case reflect.TypeFor[policy.Protocol]():
		return schema{IntOrString: true}
	case reflect.TypeFor[policy.PortRange]():
		ports := schema{Type: "object", Properties: map[string]schema{"from": integer, "to": integer}}
		return schema{Type: "object", Properties: map[string]schema{"port": integer, "portRange": ports}}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return fields(t.Elem())
	case reflect.Slice:
		items := fields(t.Elem())
		return schema{Type: "array", Items: &items}
	case reflect.Struct:
		out := schema{Type: "object", Properties: map[string]schema{}}
		for i := range t.NumField() {
			name, _, _ := strings.Cut(t.Field(i).Tag.Get("json"), ",")
			if name != "deny" && name != "-" { // no document can have these
				out.Properties[name] = fields(t.Field(i).Type)
			}
		}
		return out
	case reflect.Bool:
		return schema{Type: "boolean"}
	case reflect.Uint16:
		return integer
	}
	return schema{Type: "string"}
}

// The API server drops fields that a schema does not have.
func TestSchemasHaveAllFields(t *testing.T) {
	text, err := os.ReadFile("../../deploy/mknet.yaml")
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]schema{}
	for _, part := range strings.Split(string(text), "\n---\n") {
		var list struct {
			Items []struct {
				Spec struct {
					Group    string
					Names    struct{ Kind string }
					Versions []struct {
						Name   string
						Schema struct{ OpenAPIV3Schema schema }
					}
				}
			}
		}
		if err := yaml.Unmarshal([]byte(part), &list); err != nil {
			t.Fatal(err)
		}
		for _, kind := range list.Items {
			version := kind.Spec.Versions[0]
			got[kind.Spec.Group+"/"+version.Name+" "+kind.Spec.Names.Kind] = version.Schema.OpenAPIV3Schema.Properties["spec"]
		}
	}
	want := map[string]schema{
		policy.APIVersion + " NetworkACL":    fields(reflect.TypeFor[policy.NetworkACLSpec]()),
		policy.APIVersion + " SecurityGroup": fields(reflect.TypeFor[policy.SecurityGroupSpec]()),
		policy.APIVersion + " Attachment":    fields(reflect.TypeFor[policy.AttachmentSpec]()),
	}
	from := want[policy.APIVersion+" SecurityGroup"].Properties["ingress"].Items.Properties["from"].Items
	for _, field := range []string{"domain", "private", "address"} { // only for egress
		delete(from.Properties, field)
		delete(want[policy.APIVersion+" NetworkACL"].Properties["ingress"].Items.Properties, field)
	}
	if a, b := asYAML(t, got), asYAML(t, want); a != b {
		t.Errorf("the schemas have\n%s\nwant\n%s", a, b)
	}
}

// The schemas check prefixes with two regular expressions.
func TestSchemasTakeExactlyMaskedPrefixes(t *testing.T) {
	text, err := os.ReadFile("../../deploy/mknet.yaml")
	found := regexp.MustCompile(`pattern: '(.*_prefix.*)'`).FindAllStringSubmatch(string(text), -1)
	if err != nil || len(found) != 2 {
		t.Fatalf("%d patterns: %v", len(found), err)
	}
	form, masked := regexp.MustCompile(found[0][1]), regexp.MustCompile(found[1][1])
	for _, format := range []string{"%d.0.0.0/%d", "10.%d.0.0/%d", "10.0.%d.0/%d", "0.0.0.%d/%d", "10.0%d.0.0/%d", "10.%d.0/%d", "%d.0.0.0/0%d"} {
		for i := range 258 * 34 {
			s := fmt.Sprintf(format, i/34, i%34)
			p, err := netip.ParsePrefix(s)
			if got, want := form.MatchString(s) && masked.MatchString(s), err == nil && p == p.Masked(); got != want {
				t.Fatalf("%s: accepted is %v, want %v", s, got, want)
			}
		}
	}
}

func asYAML(t *testing.T, v any) string {
	text, err := yaml.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
