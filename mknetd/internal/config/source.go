package config

import (
	"path/filepath"
	"reflect"

	"mknet/spec/privdir"
)

// Source is the input from which a running program has its configuration.
type Source struct {
	Path  string            `json:"path"`
	Text  []byte            `json:"text"`
	Flags map[string]string `json:"flags"`
}

// ReadSource takes the arguments of Load, and leaves all errors to it.
func ReadSource(path string, flags map[string]string) Source {
	path, _ = filepath.Abs(path)
	text, _ := privdir.ReadTrusted(path, maxFileBytes)
	return Source{path, text, flags}
}

// Changed returns the keys that a restart would change; none if the file is faulty. It parses
// both texts now, because defaults depend on the environment and on the release.
func (s Source) Changed() (keys []string) {
	text, err := privdir.ReadTrusted(s.Path, maxFileBytes)
	if err != nil {
		return nil // the file may be in the program's container
	}
	was, errWas := parse(s.Path, s.Text, s.Flags)
	now, errNow := parse(s.Path, text, s.Flags)
	if errWas != nil || errNow != nil {
		return nil
	}
	before := map[string]reflect.Value{}
	walk(reflect.ValueOf(&was).Elem(), "", func(key string, _ reflect.StructTag, v reflect.Value) { before[key] = v })
	walk(reflect.ValueOf(&now).Elem(), "", func(key string, _ reflect.StructTag, v reflect.Value) {
		bothEmpty := v.Kind() == reflect.Slice && v.Len()+before[key].Len() == 0
		if !isGroup(v) && !bothEmpty && !reflect.DeepEqual(v.Interface(), before[key].Interface()) {
			keys = append(keys, key)
		}
	})
	return keys
}
