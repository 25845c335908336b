package enforcer

import (
	"errors"
	"slices"
	"testing"
)

func TestNoTableGoesWhileAProgramMayReadIt(t *testing.T) {
	attach := "at web {securityGroupRefs: [{name: web}], endpoints: [{name: pod0}]}"
	eps := endpoints(0)
	f, e := open(t, parse(t, eps, attach, "sg web {ingress: [{from: [{cidr: 192.0.2.1/32}]}]}"))
	next := parse(t, eps, attach, "sg web {ingress: [{from: [{cidr: 192.0.2.2/32}]}]}")
	f.stuck = "barrier"
	if err := e.Apply(next.set, next.endpoints); !errors.Is(err, errInjected) {
		t.Errorf("got %v, want the error of the barrier", err)
	}
	f.stuck = ""
	want := []string{"insert", "point", "barrier", "barrier", "delete"}
	if err := e.Retry(); err != nil || !slices.Equal(f.ops, want) {
		t.Errorf("got %q, %v; want %q", f.ops, err, want)
	}
}
