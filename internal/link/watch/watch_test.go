package watch

import (
	"io"
	"net"
	"testing"
	"time"

	"mknet/spec/endpoint"
)

func add(t *testing.T, s *Shims, gen endpoint.Generation) (shim net.Conn) {
	t.Helper()
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: t.TempDir() + "/socket"})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	shim, err = net.Dial("unix", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { shim.Close() })
	conn, err := l.AcceptUnix()
	if err != nil {
		t.Fatal(err)
	}
	s.Add(gen, conn)
	return shim
}

func readToEnd(t *testing.T, shim net.Conn) string {
	t.Helper()
	_ = shim.SetDeadline(time.Now().Add(time.Minute))
	got, err := io.ReadAll(shim)
	if err != nil {
		t.Fatal(err)
	}
	return string(got)
}

func TestOnlyTheLastShimOfAnEndpointIsNotified(t *testing.T) {
	var s Shims
	gen := endpoint.NewGeneration()
	first := add(t, &s, gen)
	other := add(t, &s, endpoint.NewGeneration())
	second := add(t, &s, gen)
	s.Notify(gen, Asked)
	s.Close()
	for shim, want := range map[net.Conn]string{first: "c", other: "c", second: "ca"} {
		if got := readToEnd(t, shim); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestShimThatDoesNotReadLosesItsConnection(t *testing.T) {
	var s Shims
	gen := endpoint.NewGeneration()
	shim := add(t, &s, gen)
	for range 1_000_000 {
		s.Notify(gen, Asked)
	}
	readToEnd(t, shim)
}
