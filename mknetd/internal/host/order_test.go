package host

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// flakyHost is the private host before its first rules, with an iptables that the test can break.
type flakyHost struct {
	*Shared
	t      *testing.T
	marker string // if this file exists, the next change of iptables or ip6tables removes it and dies
}

func newFlakyHost(t *testing.T) flakyHost {
	netlab.Clean(t)
	netlab.Must(t, netlab.AddUplink6(netlab.Uplink(t, 1400)))
	netlab.Run(t, "sysctl", "-qw", "net.ipv4.conf."+netlab.UplinkName+".forwarding=0")
	dir := t.TempDir()
	h := flakyHost{t: t, marker: dir + "/broken"}
	for _, name := range []string{"iptables", "ip6tables", "ip6tables-nft", "ip6tables-legacy"} {
		name += "-restore"
		program, err := exec.LookPath(name)
		netlab.Must(t, err)
		script := `#!/bin/sh
cat >"$0.$$"
grep -q '^-[AIDFX] ' "$0.$$" && rm "` + h.marker + `" 2>/dev/null && kill -KILL $$
exec ` + program + ` "$@" <"$0.$$"`
		netlab.Must(t, os.WriteFile(dir+"/"+name, []byte(script), 0o700))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	cfg := config.Config{
		StateDir:    dir + "/state",
		ChildPool:   endpoint.DefaultPools.Child,
		ChildPool6:  netip.MustParsePrefix("fd00:30::/64"),
		TransitPool: endpoint.DefaultPools.Transit,
	}
	store, _, err := records.Open(cfg.StateDir, "boot")
	netlab.Must(t, err)
	t.Cleanup(store.Close)
	fw, err := firewall.Open(t.Context(), firewall.Config{ChildPool: cfg.ChildPool, TransitPool: cfg.TransitPool})
	netlab.Must(t, err)
	h.Shared = New(Config{Config: cfg}, slog.New(slog.DiscardHandler), links.New(), fw, store)
	t.Cleanup(func() {
		h.Close()
		netlab.Must(t, os.RemoveAll(h.marker))
		_, err := fw.Purge(context.Background())
		netlab.Must(t, errors.Join(err, h.removeIPv6()))
	})
	netlab.Must(t, h.Open(t.Context()))
	return h
}

func (h flakyHost) removeIPv6() error { return h.RemoveIPv6(context.Background(), func(string) {}) }

func (h flakyHost) ensureRules() error {
	_, err := h.EnsureRules(h.t.Context(), nil)
	return err
}

func (h flakyHost) withBrokenIptables(change func() error) {
	h.t.Helper()
	netlab.Must(h.t, os.WriteFile(h.marker, nil, 0o600))
	if change() == nil {
		h.t.Fatal("the change succeeds without iptables")
	}
}

func (h flakyHost) wantForwarding(when string, f netlab.Family, want bool) {
	h.t.Helper()
	files := f.Pick("ipv4/conf/$0/forwarding", "ipv6/conf/all/forwarding ipv6/conf/$0/*forwarding")
	values := netlab.Run(h.t, "sh", "-c", "cd /proc/sys/net; cat "+files, netlab.UplinkName)
	if got := strings.Trim(values, "0\n") != ""; got != want {
		h.t.Errorf("%s: the uplink forwards %s: %t, want %t", when, f, got, want)
	}
}

// scriptedPrograms calls itself for each step of the data path.
type scriptedPrograms func() error

func (p scriptedPrograms) EnableIPv6() error   { return p() }
func (p scriptedPrograms) DescribeHost() error { return p() }

func TestForwardingComesLastAndGoesFirst(t *testing.T) {
	h := newFlakyHost(t)
	h.withBrokenIptables(h.ensureRules)
	h.wantForwarding("without rules", netlab.IPv4, false)
	netlab.Must(t, h.ensureRules())
	h.wantForwarding("with rules", netlab.IPv4, true)

	programs := scriptedPrograms(func() error {
		h.wantForwarding("before the programs are ready", netlab.IPv6, false)
		if !h.hadIPv6() {
			t.Error("the kernel changes before the file of IPv6 exists")
		}
		return nil
	})
	h.withBrokenIptables(func() error { return h.EnsureIPv6(t.Context(), programs) })
	h.wantForwarding("without rules", netlab.IPv6, false)
	h.ReconcileIPv6(t.Context(), scriptedPrograms(func() error { return os.ErrInvalid }))
	h.ReconcileIPv6(t.Context(), programs)
	h.wantForwarding("after the next try", netlab.IPv6, true)

	h.withBrokenIptables(h.removeIPv6)
	h.wantForwarding("before the rules go", netlab.IPv6, false)
	netlab.Must(t, h.removeIPv6())
	if rules := netlab.Run(t, "ip6tables-save"); strings.Contains(rules, "MKNET") {
		t.Errorf("the second removal leaves rules:\n%s", rules)
	}
}

func TestStartOfIPv6OutlastsItsCaller(t *testing.T) {
	h := newFlakyHost(t)
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	netlab.Must(t, h.EnsureIPv6(ctx, scriptedPrograms(func() error {
		leave()
		return nil
	})))
	h.wantForwarding("without a caller", netlab.IPv6, true)
}

func TestFailedReadingOfTheHostIsRepeated(t *testing.T) {
	h := newFlakyHost(t)
	for i, c := range []struct {
		err  error
		want bool
	}{{os.ErrInvalid, true}, {nil, true}, {nil, false}} {
		read, err := h.ReadIfOlder(time.Hour, func() error { return c.err })
		if read != c.want || !errors.Is(err, c.err) {
			t.Errorf("call %d: got %t, %v; want %t, %v", i, read, err, c.want, c.err)
		}
	}
}

func TestFirstRulesSpareThePortsOfTheHost(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		suite.Root(t)
		netlab.ListenUDPIn(t, nil, f.Family, 20000)
		h := newFlakyHost(t)
		netlab.Must(t, h.ensureRules())
		netlab.Must(t, h.EnsureIPv6(t.Context(), scriptedPrograms(func() error { return nil })))
		netlab.Contains(t, netlab.Run(t, f.Pick("iptables", "ip6tables"), "-t", "nat", "-S"), "--sport 20000 ")
	})
}

func TestFailedCloseOfGapsIsRepeated(t *testing.T) {
	h := newFlakyHost(t)
	netlab.Must(t, h.ensureRules())
	child := endpoint.Endpoint{Mode: endpoint.Multikernel, Address: endpoint.DefaultPools.At(0).Child}
	netlab.Run(t, "iptables", "-t", "nat", "-F", "POSTROUTING")
	netlab.Run(t, "conntrack", "-I", "-s", child.Address.String(), "-d", netlab.InternetAddr,
		"-p", "udp", "--sport", "7", "--dport", "7", "-t", "600")
	netlab.Must(t, h.ensureRules())
	closeGaps := func() error { return h.CloseGaps(t.Context(), []endpoint.Endpoint{child}, true) }
	restore := netlab.Exhaust(t, 0)
	err := closeGaps()
	restore()
	if err == nil {
		t.Fatal("CloseGaps succeeds without descriptors")
	}
	netlab.Must(t, closeGaps())
	if flows := netlab.Run(t, "conntrack", "-L"); strings.Contains(flows, "sport=7 ") {
		t.Errorf("a flow without NAT is left: %s", flows)
	}
}

func TestPortsAreFollowedAfterAFailedWrite(t *testing.T) {
	h := newFlakyHost(t)
	netlab.Must(t, h.ensureRules())
	_, err := h.store.Begin(endpoint.Endpoint{Generation: endpoint.NewGeneration()}) // an empty host would rest
	netlab.Must(t, err)
	netlab.ListenUDP(t, nil, 20000)
	netlab.Must(t, os.WriteFile(h.marker, nil, 0o600))
	h.work.Go(h.followPorts)
	netlab.Eventually(t, time.Minute, func() error {
		_, err := netlab.Try("sh", "-c", "iptables -t nat -S | grep -e '--sport 20000 '")
		return err
	})
	if os.Remove(h.marker) == nil {
		t.Error("no write has failed")
	}
}
