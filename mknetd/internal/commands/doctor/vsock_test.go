package doctor

import (
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"mknet/internal/linux/hostvsock"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// Shim and listeners are fakes. tests/real/twokernel has real ones, and a private namespace.
func TestVsockListeners(t *testing.T) {
	sshd := hostvsock.List{{Port: 22, Program: "systemd"}, {Port: 5000}}
	for _, c := range []struct {
		name, agent string
		listeners   hostvsock.List
		named       bool
	}{
		{"vhost_vsock", "vsock://7:1023", sshd, true},
		{"a NIC and vhost_vsock", "vsock://7:1023", sshd, true},
		{"a NIC and hybrid vsock", "hvsock:///run/v.sock:1023", sshd, false},
		{"multikernel", "vsock://1:1022?transport=multikernel", sshd, true},
		{"no listener", "vsock://7:1023", nil, false},
		{"hybrid vsock", "hvsock:///run/v.sock:1023", sshd, false},
		{"no child", "", sshd, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := healthy(t)
			l.vsockListeners = func() (hostvsock.List, error) { return c.listeners, nil }
			if c.agent != "" {
				ep := l.child(&l.process)
				if strings.HasPrefix(c.name, "a NIC") {
					ep.Mode = endpoint.Tap
					ep.Binding = nil
				}
				l.eps = []endpoint.Endpoint{ep}
				shim, err := net.Listen("unix", filepath.Join(l.dir, ep.Generation.String()+".sock"))
				netlab.Must(t, err)
				defer shim.Close()
				go func() {
					if conn, err := shim.Accept(); err == nil {
						fmt.Fprintf(conn, `{"state":"connected","agent":%q}`, c.agent)
						conn.Close()
					}
				}()
			}
			found, err := l.Run(t.Context(), "vsock")
			netlab.Must(t, err)
			named := len(found) == 1 && strings.HasSuffix(found[0].What, "reaches port 22 (systemd), port 5000")
			if named != c.named || (!c.named && len(found) > 0) {
				t.Errorf("found %+v; want the listeners named: %v", found, c.named)
			}
		})
	}
}
