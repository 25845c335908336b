package lifecycle

import (
	"context"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

const tlsPolicy = `{"egress": [{"to": [{"domain": "example.org"}], "protocol": "tls"}]}`

// mknetd pins these maps just before it loads the programs for tls, or for IPv6.
const tlsMap, ipv6Map = "tls_hellos", "host_programs6"

func isPinned(name string) bool {
	pins, _ := filepath.Glob("/sys/fs/bpf/mknet*/maps/" + name)
	return len(pins) > 0
}

// starveAt stops mknetd when it has pinned a map, for longer than all usual deadlines of an ADD.
func starveAt(t *testing.T, n *node.Node, name string, add func()) {
	t.Helper()
	if isPinned(name) {
		t.Fatalf("the node has the map %s before an endpoint needs it", name)
	}
	var starving sync.WaitGroup
	defer starving.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	starving.Go(func() {
		for !isPinned(name) && ctx.Err() == nil {
			time.Sleep(time.Millisecond)
		}
		n.Signal(syscall.SIGSTOP)
		time.Sleep(16 * time.Second)
		n.Signal(syscall.SIGCONT)
	})
	add()
	if !isPinned(name) {
		t.Errorf("the ADD has not made the map %s", name)
	}
}

func TestOneAddOutlastsASlowLoad(t *testing.T) {
	suite.Slow(t)
	t.Run("IPv6", func(t *testing.T) {
		n := node.Prepare(t)
		n.AddUplink6(t)
		n.Start(t)
		starveAt(t, n, ipv6Map, func() {
			pod, _ := n.AddFirstIPv6(t)
			netlab.MustPing(t, pod, netlab.InternetAddr6)
		})
	})
	t.Run("tls", func(t *testing.T) {
		n := node.NewIn(t, netlab.IPv4)
		starveAt(t, n, tlsMap, func() { n.AddPod(t, "first", netlab.New(t), node.WithPolicy(tlsPolicy)) })
	})
}

// An ADD that gets its tls rule from a SecurityGroup has no extra time.
func TestGroupLoadsItsProgramsBeforeAnAdd(t *testing.T) {
	n := node.NewIn(t, netlab.IPv4)
	if isPinned(tlsMap) || isPinned(ipv6Map) {
		t.Error("a node without tls and IPv6 has loaded their programs")
	}
	n.ApplyPolicy(t, node.Document("SecurityGroup", "web", tlsPolicy))
	netlab.Run(t, "nft", "list", "chain", "ip", "mknet", "tls-forward")
	n.Stop(t)
	n.Start(t)
	netlab.Run(t, "nft", "list", "chain", "ip", "mknet", "tls-forward")
}
