package attack

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// routedFrom opens only the family that it names, also after a flush while mknetd is down.
func TestRoutedFromOpensOneFamily(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, open netlab.Family) {
		n, pod := node.NewDual(t, "routedFrom: ['"+open.Anywhere().String()+"']"), netlab.New(t)
		ep, flows := n.AddPod(t, "pod", pod), netlab.NewFlows(t)
		for _, f := range netlab.Families {
			n.Internet.Run(t, "ip", "route", "add", f.Of(ep), "via", f.Host)
			if f == open {
				flows.Allow("in "+f.String(), n.Internet, pod, netlab.At(f.Of(ep), 80))
			} else {
				flows.Forbid("in "+f.String(), n.Internet, pod, netlab.At(f.Of(ep), 80))
			}
		}
		flows.Wait()
		n.Kill(t)
		netlab.Run(t, "nft", "flush", "ruleset")
		flows.Stop()
	})
}
