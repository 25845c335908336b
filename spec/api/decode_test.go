package api

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// Two parsers agree about an accepted request, and a client can send it again.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{
		`{"network":"n","containerID":"c","ifName":"eth0","mode":"tap","netnsPath":"/run/netns/a","policy":{"egressDefault":"reject"}}`,
		`{"endpoint":"vm1","after":"1f-2","since":"2026-01-31T12:00:00Z","peer":"192.0.2.0/24","port":443,"name":"*.example.org"}`,
		`{"network":"a","Network":"b"}`, `{}{}`, `{"mtu":1e3}`, "{\"\xff\":1}",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		decodesAlike[CreateRequest](t, data)
		decodesAlike[FlowRequest](t, data)
		decodesAlike[TraceRequest](t, data)
	})
}

func decodesAlike[T any](t *testing.T, data []byte) {
	var got, plain, again T
	if Decode(data, &got) != nil {
		return
	}
	if err := json.Unmarshal(data, &plain); err != nil || !reflect.DeepEqual(got, plain) {
		t.Fatalf("%q: got %+v, encoding/json %+v (%v)", data, got, plain, err)
	}
	if r, ok := any(got).(interface{ Validate() error }); ok && r.Validate() != nil {
		return
	}
	sent, err := json.Marshal(got)
	if err != nil {
		return // the client reports it, as for a time zone of 24 hours
	}
	if err := Decode(sent, &again); err != nil {
		t.Fatalf("%q became %q: %v", data, sent, err)
	}
	if third, err := json.Marshal(again); err != nil || !bytes.Equal(sent, third) {
		t.Fatalf("%q became %q, then %q (%v)", data, sent, third, err)
	}
}
