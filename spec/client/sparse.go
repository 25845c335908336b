package client

import (
	"encoding/json"
	"fmt"
	"iter"
	"reflect"
	"strings"
)

// sparse is a large struct of which one call uses few fields. encoding/json analyses all nested
// types before it uses any field, and each new mk-cni would pay for that. So sparse gives it
// only the fields that are set, one by one.
//
// The tags of T must name each field. Their options are ignored.
type sparse[T any] struct{ value T }

// MarshalJSON leaves out the zero fields.
func (s sparse[T]) MarshalJSON() ([]byte, error) {
	members := map[string]any{}
	for name, field := range fields(reflect.ValueOf(s.value)) {
		if !field.IsZero() {
			members[name] = field.Interface()
		}
	}
	return json.Marshal(members)
}

// UnmarshalJSON ignores unknown members, which a newer mknetd may send.
func (s *sparse[T]) UnmarshalJSON(doc []byte) error {
	var members map[string]json.RawMessage
	if err := json.Unmarshal(doc, &members); err != nil {
		return err
	}
	for name, field := range fields(reflect.ValueOf(&s.value).Elem()) {
		if member, found := members[name]; found {
			if err := json.Unmarshal(member, field.Addr().Interface()); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// fields returns the fields of a struct and of its embedded structs, with their names in JSON.
func fields(v reflect.Value) iter.Seq2[string, reflect.Value] {
	return func(yield func(string, reflect.Value) bool) {
		for _, f := range reflect.VisibleFields(v.Type()) {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if !f.Anonymous && !yield(name, v.FieldByIndex(f.Index)) {
				return
			}
		}
	}
}
