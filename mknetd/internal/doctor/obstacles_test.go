package doctor

import (
	"context"
	"net/http"
	"os"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestNamedCheckFailsIfItCannotRun(t *testing.T) {
	asItIs := func(*testing.T, *lab) {} // the lab has no eBPF maps, and its shim has no socket
	noTools := func(t *testing.T, l *lab) { t.Setenv("PATH", l.dir) }
	cause := func(code string) func(*testing.T, *lab) {
		return func(_ *testing.T, l *lab) { l.causes = []api.HealthCause{{Code: code, Message: code}} }
	}
	for _, c := range []struct {
		check, want string
		prepare     func(*testing.T, *lab)
	}{
		{"multikernel", "not Multikernel Linux", func(t *testing.T, _ *lab) { cover(t, "/sys/fs") }},
		{"cluster", "no Kubernetes cluster", asItIs},
		{"restart", "no note", asItIs},
		{"fragments", "memory for fragments", asItIs},
		{"neighbours", "scan_shares", asItIs},
		{"names", "policy_points", asItIs},
		{"nftables", "policy_points", asItIs},
		{"vsock", "does not tell its transport", asItIs},
		{"kernel", "iptables-restore", noTools},
		{"denials", "iptables", noTools},
		{"objects", "iptables-fails", cause("iptables-fails")},
		{"pools", "pool-overlap", cause("pool-overlap")},
		{"disks", "store-unwritable", cause("store-unwritable")},
		{"conntrack", "nf_conntrack_max", func(_ *testing.T, l *lab) { l.Proc = l.dir }},
		{"dns", "route to the DNS server", func(_ *testing.T, l *lab) { l.Config.Egress = "absent0" }},
		{"cni", "does not exist", func(_ *testing.T, l *lab) { l.CNIConfDir += "x" }},
		{"cni", "its CNI versions", func(t *testing.T, l *lab) { l.write(t, "bin/portmap", "damaged") }},
		{"releases", "cannot run", func(t *testing.T, l *lab) {
			l.Config.Socket += "2"
			l.listen(t, l.Config.Socket, http.NotFoundHandler())
		}},
		{"docker", "docker.sock", func(t *testing.T, _ *lab) {
			netlab.Must(t, os.WriteFile("/run/docker.pid", nil, 0o600)) // of the private host
			t.Cleanup(func() { os.Remove("/run/docker.pid") })
		}},
	} {
		t.Run(c.check, func(t *testing.T) {
			l := healthy(t)
			l.eps = []endpoint.Endpoint{l.child(&l.process)}
			c.prepare(t, l)
			found, err := l.Run(t.Context(), c.check, "loopback") // the second check must not inherit the obstacle
			netlab.Must(t, err)
			if len(found) != 1 || found[0].Check != c.check || found[0].Do == "" {
				t.Fatalf("found %+v, want one finding of this check", found)
			}
			netlab.Contains(t, found[0].What, c.want)
		})
	}
}

func TestNamedCheckPassesWithNothingToExamine(t *testing.T) {
	l := healthy(t)
	passes := func(checks string) {
		t.Helper()
		if found, err := l.Run(t.Context(), strings.Fields(checks)...); err != nil || len(found) > 0 {
			t.Errorf("%s: found %+v, %v", checks, found, err)
		}
	}
	passes("upgrade fragments neighbours denials nftables flowtables ipv6 routes pods children vsock dns")
	l.Config.Socket = l.dir + "/none"
	passes("releases routed pools deferred-dels disks names docker loopback")
}

func TestInterruptedCheckFails(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if found, err := healthy(t).Run(ctx, "docker"); err != nil || len(found) != 1 {
		t.Errorf("found %+v, %v", found, err)
	}
}
