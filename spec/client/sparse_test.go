package client

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// samples are values of types that do not take every content.
var samples = []any{
	netip.MustParseAddr("10.1.0.2"), netip.MustParsePrefix("10.1.0.0/24"), time.Unix(1, 2).UTC(),
	endpoint.Policy(`{"egressDefault":"reject"}`),
	endpoint.MAC{2, 5: 1},
}

// fill sets all fields, also those that a later version adds.
func fill(t *testing.T, v reflect.Value) {
	t.Helper()
	for _, sample := range samples {
		if reflect.TypeOf(sample) == v.Type() {
			v.Set(reflect.ValueOf(sample))
			return
		}
	}
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			fill(t, field)
		}
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem())
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(t, v.Index(0))
	case kind == reflect.Array:
		fill(t, v.Index(0))
	case kind == reflect.String:
		v.SetString(`<"a">`)
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(7)
	case v.CanUint():
		v.SetUint(7)
	default:
		t.Fatalf("add a sample of %s", v.Type())
	}
}

func convert(t *testing.T, from, to any) {
	t.Helper()
	doc, err := json.Marshal(from)
	if err == nil {
		err = json.Unmarshal(doc, to)
	}
	if err != nil {
		t.Fatalf("%s: %v", doc, err)
	}
}

func agreesWithPlainJSON[T any](t *testing.T) {
	var empty, full T
	fill(t, reflect.ValueOf(&full).Elem())
	for _, want := range []T{empty, full} {
		var written T
		var read sparse[T]
		convert(t, sparse[T]{want}, &written)
		convert(t, want, &read)
		if !reflect.DeepEqual(written, want) || !reflect.DeepEqual(read.value, want) {
			t.Errorf("wrote %+v\nread  %+v\nwant  %+v", written, read.value, want)
		}
	}
}

func TestSparseAgreesWithPlainJSON(t *testing.T) {
	t.Run("request", agreesWithPlainJSON[api.CreateRequest])
	t.Run("endpoint", agreesWithPlainJSON[endpoint.Endpoint])
}

func TestSparseNamesABadMember(t *testing.T) {
	for doc, words := range map[string]string{
		`{"later": 1, "binding": null}`: "",
		`{"mtu": "1400"}`:               "mtu: ",
		`{"address": "10.1"}`:           "address: ",
		`[]`:                            "array",
	} {
		err := json.Unmarshal([]byte(doc), new(sparse[endpoint.Endpoint]))
		if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
			t.Errorf("%s: got %v, want %q", doc, err, words)
		}
	}
}
