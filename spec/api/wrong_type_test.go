package api

import (
	"fmt"
	"testing"
)

func TestWrongTypeNamesTheKeyAndNoGoType(t *testing.T) {
	const wantRate = "bandwidth.ingressRate: want a whole number from 0 to 2^64-1, got "
	for _, c := range []struct {
		into       any
		text, want string
	}{
		{new(RuntimePart), `{"bandwidth": {"ingressRate": "10mbit"}}`, wantRate + "string"},
		{new(RuntimePart), `{"bandwidth": {"ingressRate": 1e7}}`, wantRate + "number 1e7"},
		{new(RuntimePart), `{"bandwidth": "10mbit"}`, "bandwidth: want an object, got string"},
		{new(RuntimePart), `{"entries": "example.org"}`, "entries: want an array, got string"},
		{new(BindRequest), `{"sandboxGeneration": 1}`, "sandboxGeneration: want a string, got number"},
		{new(BindRequest), `{"generation": 1}`, "generation: want a string, got number"},
		{new(FlowRequest), `{"wait": "yes"}`, "wait: want true or false, got string"},
		{new(CreateRequest), `{"mtu": true}`, "mtu: want a whole number of at most 64 bits, got bool"},
	} {
		if got := fmt.Sprint(Decode([]byte(c.text), c.into)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.text, got, c.want)
		}
	}
}
