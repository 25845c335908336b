package usage

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// slowBits is the rate of a slow link in each direction.
const slowBits = 30_000_000

// slowChild is a child whose transport has the rate slowBits.
type slowChild struct {
	*node.Workload
	child *node.Child
}

func bootSlowChild(t *testing.T, n *node.Node, name string, shimFlags ...string) slowChild {
	w := n.AddWorkload(t, "multikernel", name, nil)
	child := n.BootAlone(t, w.Endpoint, "1")
	w.Namespace = child.Namespace
	agent := strings.TrimPrefix(child.AgentURL(), "unix://")
	listener, err := net.Listen("unix", agent+"2")
	netlab.Must(t, err)
	var relays sync.WaitGroup
	t.Cleanup(func() {
		child.Halt(t)
		netlab.Must(t, listener.Close())
		relays.Wait()
	})
	relays.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("unix", agent)
			if err != nil { // the shim dials again
				_ = near.Close()
				continue
			}
			relays.Go(func() { copySlowly(far, near) })
			relays.Go(func() { copySlowly(near, far) })
		}
	})
	child.StartShim(t, append(shimFlags, "--agent", child.AgentURL()+"2")...)
	child.WaitLink(t)
	return slowChild{w, child}
}

func copySlowly(to io.WriteCloser, from io.Reader) {
	defer to.Close()
	block := make([]byte, 32<<10)
	for {
		size, errRead := from.Read(block)
		time.Sleep(time.Duration(size) * 8 * time.Second / slowBits)
		_, errWrite := to.Write(block[:size])
		if errors.Join(errRead, errWrite) != nil {
			return
		}
	}
}
