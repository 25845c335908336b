package policy

import (
	"fmt"
	"slices"
	"strings"

	"mknet/spec/textfile"
)

// MaxDocuments is the limit for one text, and for one Set.
const MaxDocuments = 1024

// Parse reads documents in YAML or JSON, see package textfile. It returns the documents
// of a List, not the List. It does not check references between documents; NewSet does. If
// there is a fault, it returns an *Error with all faults, and no document.
func Parse(text []byte) ([]Object, error) {
	faults := &Error{}
	documents, err := textfile.Read(text)
	if err != nil {
		faults.add("text", "", "%v", err)
	} else if len(documents) == 0 {
		faults.add("text", "", "holds no document")
	}
	var objects []Object
	seen := map[Key]bool{}
	for i, d := range documents {
		r := &reader{Error: faults, document: fmt.Sprintf("document %d", i+1), source: d, seen: seen}
		objects = append(objects, r.documents(d.Value)...)
	}
	if len(objects) > MaxDocuments {
		faults.add("text", "", "has %d documents, at most %d are read at once", len(objects), MaxDocuments)
	}
	if err := faults.err(); err != nil {
		return nil, err
	}
	return objects, nil
}

// documents reads one document, a List, or a bare list as `jq --slurp` prints it.
func (r *reader) documents(tree any) (objects []Object) {
	items, bare := tree.([]any)
	path := ""
	if isList(tree) {
		m := tree.(map[string]any)
		if m["apiVersion"] != "v1" { // kubectl's
			r.version(m)
		}
		delete(m, "metadata")
		path, items = "items", r.list("", r.object("", m, "apiVersion", "kind", "items"), "items", MaxDocuments)
	} else if !bare {
		return r.readDocument(tree)
	}
	for i, item := range items {
		if isList(item) {
			r.fault(index(path, i), "is a List inside of a List")
			continue
		}
		inner := *r
		inner.at = index(path, i)
		inner.document += " " + inner.at
		objects = append(objects, inner.readDocument(item)...)
	}
	return objects
}

// isList accepts List, and the API server's SecurityGroupList and so on.
func isList(tree any) bool {
	m, _ := tree.(map[string]any)
	kind, _ := m["kind"].(string)
	of, ok := strings.CutSuffix(kind, string(KindList))
	return ok && slices.Contains([]Kind{"", KindNetworkACL, KindSecurityGroup, KindAttachment}, Kind(of))
}

// metadata reads the name. The other fields of Kubernetes do not change a policy.
func (r *reader) metadata(v any) Metadata {
	if m, ok := v.(map[string]any); ok {
		r.nest("metadata", m)
		for _, field := range []string{
			"annotations", "creationTimestamp", "deletionGracePeriodSeconds", "deletionTimestamp", "finalizers", "generateName",
			"generation", "labels", "managedFields", "namespace", "ownerReferences", "resourceVersion", "selfLink", "uid",
		} {
			delete(m, field)
		}
	}
	return Metadata{Name: r.name("metadata", r.object("metadata", v, "name"), "name")}
}
