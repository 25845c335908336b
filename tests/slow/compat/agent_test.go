//go:build compat

package compat

import (
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The agents of these releases have only version 1 of the pump's protocol.
func TestOldAgentKeepsIPv4(t *testing.T) {
	n := node.NewDual(t)
	for _, release := range releases[:3] {
		n.Run(t, release, func(t *testing.T) {
			n.Agent = programs(t, release).Agent
			ep := n.Add(t, release, netlab.New(t), "eth0")
			netlab.MustPing(t, n.Boot(t, ep, "1").Namespace, netlab.InternetAddr)
			netlab.Eventually(t, node.Patience, func() error {
				got, err := n.Client(t).Counters(t.Context(), ep.Generation)
				if err == nil && !strings.Contains(got.NoIPv6, "too old") {
					err = fmt.Errorf("noIPv6 is %q, want that the agent is too old", got.NoIPv6)
				}
				return err
			})
		})
	}
}
