package enforcer

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

func withOwn(i, port int) Endpoint {
	return Endpoint{
		Endpoint: policy.Endpoint{Address: netip.AddrFrom4([4]byte{10, 9, byte(i >> 8), byte(i)})}, ID: uint64(i),
		Own: fmt.Sprintf(`{"egress":[{"to":[{"domain":"example.org"}],"protocol":"tcp","ports":[{"port":%d}]}]}`, port),
	}
}

func openWithOwn(t testing.TB, endpoints int) (*Enforcer, *fake) {
	e, k := New(nil), newFake()
	err := e.Open(k)
	for i := 1; i <= endpoints && err == nil; i++ {
		err = e.SetEndpoint(withOwn(i, i))
	}
	if err != nil {
		t.Fatal(err)
	}
	k.ops = nil
	return e, k
}

func TestOwnPolicyWritesOnlyItsTableAndPoint(t *testing.T) {
	e, k := openWithOwn(t, 100)
	for _, port := range []int{443, 1} { // back to a table that waits for Sweep
		if err := e.SetEndpoint(withOwn(1, port)); err != nil || !slices.Equal(k.ops, []string{"insert", "point"}) {
			t.Fatalf("port %d: writes %q: %v", port, k.ops, err)
		}
		k.ops = nil
	}
	for _, k.stuck = range []string{"barrier", ""} {
		if len(e.Retired()) == 0 {
			t.Fatal("nothing asks for a sweep")
		}
		<-e.Retired()
		if err := e.Sweep(); (err != nil) != (k.stuck != "") {
			t.Fatalf("with a failing %q: %v", k.stuck, err)
		}
	}
	problems, err := e.CheckEndpoint(withOwn(1, 1).Address)
	if k.ops[0] != "barrier" || len(k.tables) != 100 || len(e.tables) != 101 || problems != nil || err != nil {
		t.Errorf("after %q: %d tables in the kernel, %d in memory; %q, %v", k.ops, len(k.tables), len(e.tables), problems, err)
	}
}

func TestStartSharesGracePeriods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, k := openWithOwn(t, 0)
		const policies = 256
		var all []Endpoint
		for i := range 2 * policies {
			all = append(all, withOwn(i, 1+i/2))
		}
		k.grace, k.failAt = time.Second, 7
		begin := time.Now()
		if err := e.Apply(&policy.Set{}, all); err != nil || len(k.tables) != policies || len(k.points) != len(all) {
			t.Errorf("%d tables and %d points: %v", len(k.tables), len(k.points), err)
		}
		if waits := int(time.Since(begin) / k.grace); waits > policies/16 {
			t.Errorf("the start has waited for %d grace periods", waits)
		}
		if err := errors.Join(e.Apply(&policy.Set{}, nil), e.Sweep()); err != nil || len(k.tables) > 0 {
			t.Errorf("%d tables without endpoints: %v", len(k.tables), err)
		}
	})
}

func TestUnreadableOwnPolicyAllowsNothing(t *testing.T) {
	e, k := openWithOwn(t, 0)
	ep := withOwn(1, 1)
	ep.Own = `{"later":true}`
	if err := e.SetEndpoint(ep); err != nil {
		t.Fatal(err)
	}
	status, _ := e.Status()
	if why := k.judge(t, policy.Egress, ep.Address, policymodel.Packet{}); why != policy.GroupDrop || !strings.Contains(fmt.Sprint(status.Closed), "later") {
		t.Errorf("verdict %q, status %+v", why, status)
	}
}
