package doctor

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/mknetd/internal/config"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestOnlyAMissingIPTablesNeedsAnInstallation(t *testing.T) {
	l := healthy(t)
	l.causes = []api.HealthCause{{Code: "iptables-fails", Message: "CHAIN_DEL failed"}}
	advice := func() string {
		found, err := l.Run(t.Context(), "health")
		if err != nil || len(found) != 1 {
			t.Fatalf("found %+v, %v", found, err)
		}
		return found[0].Do
	}
	if do := advice(); strings.Contains(do, "install") || !strings.Contains(do, "iptables-save") {
		t.Errorf("for a refused rule, doctor advises %q", do)
	}
	t.Setenv("PATH", l.dir)
	cover(t, "/usr/sbin")
	netlab.Contains(t, advice(), "install the package iptables")
}

// The message of a cause can have a user's words, such as a name with the address or generation of another endpoint.
func TestFixIsForTheEndpointInTheArguments(t *testing.T) {
	l := healthy(t)
	other, meant := l.child(nil), l.child(nil)
	other.Address = netip.MustParseAddr("10.0.0.1")
	meant.Address = netip.MustParseAddr("10.0.0.12")
	other.Generation = meant.Generation
	other.Generation[len(other.Generation)-1]++
	meant.ContainerID = "c2"
	l.eps = []endpoint.Endpoint{other, meant}
	args := endpoint.Args{"generation": meant.Generation.String()}
	l.causes = []api.HealthCause{{Code: "connection-share", Args: args, Message: "x (10.0.0.1) (10.0.0.12) has too many"}}
	found, err := l.Run(t.Context(), "health")
	if err != nil || len(found) != 1 || !strings.HasSuffix(found[0].Do, "conntrack -L -s 10.0.0.12") {
		t.Fatalf("found %+v and %v, want one finding with the second address", found, err)
	}
	if found[0].Reason != "connection-share" || found[0].Args["generation"] != args["generation"] {
		t.Errorf("found %+v, want the cause's code and arguments", found[0])
	}

	l.eps[0].Generation = endpoint.NewGeneration()
	l.causes = []api.HealthCause{{Code: "record-unusable", Args: args, Message: l.eps[0].Generation.String()}}
	found, err = l.Run(t.Context(), "health")
	if err != nil || len(found) != 1 || !strings.Contains(found[0].Do, "delete "+meant.Generation.Short()) {
		t.Errorf("found %+v and %v, want one finding that deletes %s", found, err, meant.Generation.Short())
	}
}

func TestAFullDiskIsOneFinding(t *testing.T) {
	l := healthy(t)
	l.causes = []api.HealthCause{{Code: "store-unwritable", Message: "the disk is full"}}
	for key, want := range map[string]int{"stateDir": 1, "stateDirectory": 2} {
		l.ConfigErr = &config.Error{Keys: []string{key}, Faults: []string{"stateDir and any other words"}}
		found, err := l.Run(t.Context())
		if err != nil || len(found) != want {
			t.Errorf("with a fault of %s: found %+v and %v, want %d findings", key, found, err, want)
		}
	}
}

// A repair brings back a missing route, but not a hidden one. So they are two findings, each with its own fix.
func TestHiddenAndMissingRoutesAreTwoCauses(t *testing.T) {
	l := healthy(t)
	for _, reason := range []endpoint.Reason{endpoint.Missing, endpoint.HiddenRoute, endpoint.HiddenRoute} {
		l.differ = append(l.differ, api.Difference{Kind: "route", Reason: reason, Problem: "any words"})
	}
	found, err := l.Run(t.Context(), "objects")
	if err != nil || len(found) != 2 {
		t.Fatalf("found %+v and %v, want two findings", found, err)
	}
	netlab.Contains(t, found[0].Do, "mknetd repairs it")
	netlab.Contains(t, found[1].Do, "remove the foreign route")
	if found[1].Reason != endpoint.HiddenRoute || found[1].Args["count"] != "2" {
		t.Errorf("found %+v, want two hidden routes", found[1])
	}
}
