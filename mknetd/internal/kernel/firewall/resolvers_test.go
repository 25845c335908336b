package firewall

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// An ADD's time can end between the write of iptables and its answer.
func TestUndoClosesTheResolverOfAFailedAdd(t *testing.T) {
	const resolver = "192.0.2.53"
	runIn(t, netlab.IPv4, "nft", func(t *testing.T, flavour string) {
		restore, err := exec.LookPath("iptables-nft-restore")
		netlab.Must(t, err)
		dir := t.TempDir()
		script := "#!/bin/sh\nlines=$(cat)\nprintf '%s\\n' \"$lines\" | " + restore + " \"$@\" || exit\n" +
			"case $lines in *" + resolver + "*) mkdir " + dir + "/failed 2>/dev/null && kill -KILL $$;; esac\nexit 0\n"
		netlab.Must(t, os.WriteFile(dir+"/iptables-nft-restore", []byte(script), 0o755))
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
		l := newLab(t, flavour)
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		ep.DNS.Nameservers = []string{resolver}
		if err := l.fw.Add(ctx(t), ep); err == nil {
			t.Fatal("Add has not failed")
		}
		netlab.Must(t, l.fw.Remove(ctx(t), ep.Generation))
		if out := l.ipt("-t", "security", "-S"); strings.Contains(out, resolver) {
			t.Errorf("no child uses the resolver and it is open:\n%s", out)
		}
	})
}

func TestAChangeOfResolversTakesOneCall(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		runIn(t, f, "nft", func(t *testing.T, flavour string) {
			dir, l := t.TempDir(), newLab(t, flavour)
			_, _, err := l.fw.Audit(ctx(t), nil, nil) // as at the start of mknetd
			netlab.Must(t, err)
			netlab.Must(t, os.WriteFile(dir+"/restore", []byte("#!/bin/sh\necho >>"+dir+"/calls\nexec "+l.fw.restore+` "$@"`), 0o755))
			l.fw.restore = dir + "/restore"
			callsOf := func(c change) int {
				t.Helper()
				netlab.Must(t, os.WriteFile(dir+"/calls", nil, 0o644))
				netlab.Must(t, l.fw.apply(ctx(t), c))
				calls, err := os.ReadFile(dir + "/calls")
				netlab.Must(t, err)
				if faults, err := l.fw.CheckShared(ctx(t)); err != nil || len(faults) > 0 {
					t.Fatalf("resolvers %s, remove %t: %v, %v", c.DNS.Nameservers, c.remove, faults, err)
				}
				return len(calls)
			}
			a, b, net := testEndpoint(endpoint.NewGeneration(), 1), testEndpoint(endpoint.NewGeneration(), 2), f.Pick("192.0.2.", "2001:db8::")
			a.DNS.Nameservers = []string{net + "7", net + "3"}
			b.DNS.Nameservers = []string{net + "3", net + "5", net + "9", l.fw.metadata()[0].String()}
			for i, c := range []change{{a, false}, {b, false}, {a, true}, {b, true}} {
				if calls := callsOf(c); calls != 1 {
					t.Errorf("change %d takes %d calls", i, calls)
				}
			}
			for _, remove := range []bool{false, true} {
				l.ipt("-t", "security", "-F", "MKNET-IN")
				callsOf(change{a, remove}) // it must repair the chain
			}
		})
	})
}
