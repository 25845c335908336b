package crash

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// mknetd dies at each step of an ADD and starts again. The ADD still gets an
// answer, there is one endpoint, and after its DEL nothing is left. With
// MKNET_STORIES mknetd dies at every visit of a point, else at one visit of each
// point.
func TestKilledDuringADD(t *testing.T) {
	suite.Target(t, "crash")
	killDuringADD(t, map[string]any{"mode": "veth"}, oneOfEach)
}

func TestKilledDuringADDOfAClone(t *testing.T) {
	suite.Target(t, "crash")
	guest := map[string]any{"address": "192.168.241.2/30", "gateway": "192.168.241.1", "mac": "06:00:00:00:00:02", "gatewayMAC": "06:00:00:00:00:01"}
	killDuringADD(t, map[string]any{"mode": "tap", "guest": guest}, ofGuests)
}

func TestKilledDuringADDOfADevice(t *testing.T) {
	suite.Target(t, "crash")
	netlab.Run(t, "ip", "link", "add", "mk-web-0", "type", "veth")
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "mk-web-0") })
	killDuringADD(t, map[string]any{"mode": "netdev", "device": "mk-web-0"}, ofGuests)
}

// ofGuests keeps the visits at objects that only guests with a NIC have.
func ofGuests(visits []string) []string {
	own := regexp.MustCompile(`-(tap|device|mac|filter|dhcp)-`)
	return slices.DeleteFunc(visits, func(v string) bool { return !own.MatchString(v) })
}

func killDuringADD(t *testing.T, config map[string]any, few func(visits []string) []string) {
	t.Setenv("MKNET_PROGRAMS", crashPrograms(t))
	const pool = "10.91.0.0/29"
	n := node.Prepare(t, "pools: [{name: pods, prefix: "+pool+"}]", "quarantine: 0s", "auditInterval: 0s")
	ns := netlab.New(t)
	call := func(verb string) error {
		_, err := n.CNI(t, node.Call{Verb: verb, ContainerID: "c1", Netns: ns.Path(), IfName: "eth0", Config: config})
		return err
	}
	n.Start(t) // a start after a DEL visits other points than the first start
	for _, verb := range []string{"ADD", "DEL"} {
		if err := call(verb); err != nil {
			t.Fatal(err)
		}
	}
	waitForDELs(t, n)
	n.Kill(t)
	trace := filepath.Join(n.Dir, "trace")
	n.Start(t, "MKNET_CRASH_TRACE="+trace)
	started := len(visitsIn(t, trace))
	free := freeAddresses(t, n)
	if want := 1<<(32-netip.MustParsePrefix(pool).Bits()) - 3; free != want { // without the network's address, the gateway and the broadcast address
		t.Fatalf("%d addresses are free before the first ADD, want %d", free, want)
	}
	if err := call("ADD"); err != nil {
		t.Fatal(err)
	}
	// mknetd visits the last point after its reply, so the ADD may return before that.
	netlab.Eventually(t, node.Patience, func() error {
		if visits := visitsIn(t, trace)[started:]; !slices.Contains(visits, "api.reply-sent/POST/v1/endpoints#1") {
			return fmt.Errorf("the ADD has visited only %v", visits)
		}
		return nil
	})
	visits := slices.DeleteFunc(visitsIn(t, trace)[started:], func(v string) bool {
		// These come at any time: the reconciliation of the node, and files of health checks.
		return strings.HasPrefix(v, "engine.node-reconciled") || strings.HasPrefix(v, "privdir.")
	})
	if err := call("DEL"); err != nil {
		t.Fatal(err)
	}
	waitForDELs(t, n)
	n.Kill(t)
	if !suite.IsLong() {
		visits = few(visits)
	}
	if len(visits) < 5 {
		t.Fatalf("the ADD visits only %v", visits)
	}
	for _, point := range visits {
		t.Run(strings.ReplaceAll(point, "/", ":"), func(t *testing.T) {
			// A start also visits some of the points, and sometimes one visit more.
			for n.TryStart(t, "MKNET_CRASH="+point) != nil {
				name, number, _ := strings.Cut(point, "#")
				visit, err := strconv.Atoi(number)
				if err != nil {
					t.Fatal(err)
				}
				point = fmt.Sprintf("%s#%d", name, visit+1)
			}
			answered := make(chan error, 1)
			go func() { answered <- call("ADD") }()
			n.WaitDead(t)
			n.Start(t)
			err := <-answered
			if err != nil && node.CodeOf(err) != types.ErrTryAgainLater { // the machine may be slow
				t.Errorf("the ADD over a crash of mknetd: %v", err)
			}
			if have := n.List(t); err == nil && (len(have) != 1 || have[0].State != endpoint.Ready) {
				t.Errorf("after the ADD there are the endpoints %+v", have)
			}
			if err := call("DEL"); err != nil {
				t.Error(err)
			}
			netlab.Eventually(t, node.Patience, func() error {
				if left := n.List(t); len(left) != 0 {
					return fmt.Errorf("left: %s, %s", left[0].Attachment, left[0].State)
				}
				if got := freeAddresses(t, n); got != free {
					return fmt.Errorf("%d addresses are free, %d before", got, free)
				}
				if links := ns.Run(t, "ip", "-o", "link"); strings.Contains(links, endpoint.AliasPrefix) || strings.Contains(links, "eth0") {
					return fmt.Errorf("the namespace still has links:\n%s", links)
				}
				return nil
			})
			n.CheckRecords(t)
			n.DoctorSilent(t)
			n.Kill(t)
		})
	}
	t.Logf("killed at %d of the points that an ADD visits", len(visits))
}

// visitsIn returns the visits that a process has recorded so far.
func visitsIn(t *testing.T, trace string) (visits []string) {
	t.Helper()
	text, err := os.ReadFile(trace)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); strings.Contains(line, "#") {
			visits = append(visits, line)
		}
	}
	return visits
}

// oneOfEach keeps the first visit of each point.
func oneOfEach(visits []string) []string {
	seen := map[string]bool{}
	return slices.DeleteFunc(visits, func(v string) bool {
		point := visit{Point: v}.point()
		old := seen[point]
		seen[point] = true
		return old
	})
}

// freeAddresses returns the number of free addresses in the first pool.
func freeAddresses(t *testing.T, n *node.Node) int {
	t.Helper()
	conf, err := n.Client(t).Config(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return int(conf.Pools[0].Free)
}
