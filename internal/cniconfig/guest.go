package cniconfig

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// closedObject is like value, for an object in which a mistyped key must not go unnoticed.
func closedObject[T interface{ Validate() error }](field func(*parser) *T, members string) func(*parser, json.RawMessage) error {
	return func(p *parser, raw json.RawMessage) error {
		d := json.NewDecoder(bytes.NewReader(raw))
		d.DisallowUnknownFields()
		if err := d.Decode(field(p)); err != nil {
			cause := strings.TrimPrefix(api.ExplainWrongType(err).Error(), "json: ")
			return fmt.Errorf("must be an object with %s: %.200s%s", members, cause, hintFor[T](raw))
		}
		return (*field(p)).Validate()
	}
}

// hintFor names the right spelling of the first key that the struct T lacks.
func hintFor[T any](raw json.RawMessage) string {
	var keys []string
	for field := range reflect.TypeFor[T]().Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		keys = append(keys, key)
	}
	members, _ := object(raw) // no object, no hint
	for _, m := range members {
		if !slices.ContainsFunc(keys, func(k string) bool { return strings.EqualFold(k, m.key) }) {
			return didYouMean(m.key, keys)
		}
	}
	return ""
}

// tapArgs are the arguments of the plugin tc-redirect-tap, which Firecracker's runtimes send.
type tapArgs struct{ name, uid, gid string }

// TAP returns the key "tap", with the runtime's arguments applied. In other modes they are
// meant for a tc-redirect-tap behind mk-cni.
func TAP(c Config, a Args) (endpoint.TAP, []Problem) {
	tap, p := c.TAP, &parser{}
	if c.Mode.Wiring() != endpoint.ByTAP {
		return tap, nil
	}
	id := func(key, value string) *uint32 {
		if value == "" {
			return nil
		}
		n, err := strconv.ParseUint(value, 10, 32)
		if err != nil {
			p.add(types.ErrInvalidEnvironmentVariables, "CNI_ARGS "+key, value, "must be a numeric ID")
		}
		return new(uint32(n))
	}
	tap.Name = cmp.Or(a.tap.name, tap.Name)
	tap.Owner = cmp.Or(id("TC_REDIRECT_TAP_UID", a.tap.uid), tap.Owner)
	tap.Group = cmp.Or(id("TC_REDIRECT_TAP_GID", a.tap.gid), tap.Group)
	return tap, p.problems
}
