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
	keys := slices.DeleteFunc(strings.Split(wrong.Field, "."), isEmbeddedStruct)
	if len(keys) == 0 {
		return errors.New(problem)
	}
	return fmt.Errorf("%s: %s", strings.Join(keys, "."), problem)
}

// isEmbeddedStruct finds the parts of a field's path that are no keys. Each key begins with a small letter.
func isEmbeddedStruct(part string) bool { return part == "" || unicode.IsUpper(rune(part[0])) }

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
		return "a whole number"
	case zero.CanFloat():
		return "a number"
	}
	return "an object"
}
