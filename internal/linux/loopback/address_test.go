package loopback

import (
	"errors"
	"net"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
)

func TestPortIsOpenOnlyAtItsAddress(t *testing.T) {
	inside := netlab.New(t)
	inside.Run(t, "ip", "link", "set", "lo", "up")
	inside.Do(t, func() {
		server, err := net.Listen("tcp4", ":80")
		netlab.Must(t, err)
		t.Cleanup(func() { server.Close() })
	})
	for text, want := range map[string][]string{
		"8080:80":           {"127.0.0.1", "::1"},
		"0.0.0.0:8080:80":   {"127.0.0.1", "127.0.0.2"},
		"127.0.0.2:8080:80": {"127.0.0.2"},
		"[::]:8080:80":      {"::1"},
		"[::1]:8080:80":     {"::1"},
	} {
		ports, err := ParsePublished(text)
		netlab.Must(t, err)
		relay, err := Start(Here, NamespaceFunc(inside.Enter), ports)
		netlab.Must(t, err)
		var open []string
		for _, address := range []string{"127.0.0.1", "127.0.0.2", "::1"} {
			c, err := net.Dial("tcp", netlab.At(address, 8080))
			if errors.Is(err, unix.ECONNREFUSED) {
				continue
			}
			netlab.Must(t, err)
			reset(c.(*net.TCPConn))
			open = append(open, address)
		}
		relay.Close()
		if !slices.Equal(open, want) {
			t.Errorf("-p %s is open at %v, want %v", text, open, want)
		}
	}
}
