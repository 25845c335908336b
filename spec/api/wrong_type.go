package api

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"unicode"
)

// ExplainWrongType replaces a decoder's error about a value of the wrong type, because that names Go's types. The new
// error names the key, and the JSON that it takes. Other errors stay as they are.
func ExplainWrongType(err error) error {
	wrong, ok := errors.AsType[*json.UnmarshalTypeError](err)
	if !ok {
		return err
	}
	problem := fmt.Sprintf("want %s, got %.40s", describeType(wrong.Type), wrong.Value)
	if wrong.Field == "" {
		return errors.New(problem)
	}
	return fmt.Errorf("%s: %s", keyPath(wrong.Field), problem)
}

// keyPath removes the embedded structs from a field's path. Only their names begin with a capital letter.
func keyPath(field string) string {
	parts := strings.Split(field, ".")
	last := parts[len(parts)-1]
	parents := slices.DeleteFunc(parts[:len(parts)-1], func(part string) bool {
		return strings.IndexFunc(part, unicode.IsUpper) == 0
	})
	return strings.Join(append(parents, last), ".")
}

func describeType(t reflect.Type) string {
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return "a string"
	}
	switch zero := reflect.Zero(t); {
	case t.Kind() == reflect.Pointer:
		return describeType(t.Elem())
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.Slice:
		return "an array"
	case zero.CanUint():
		return fmt.Sprintf("a whole number from 0 to 2^%d-1", t.Bits())
	case zero.CanInt():
		return fmt.Sprintf("a whole number of at most %d bits", t.Bits())
	case zero.CanFloat():
		return "a number"
	}
	return "an object"
}
