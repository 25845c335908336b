//go:build compat

package compat

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Flows keep the ports that a release gave them, and none of its rules for NAT stays.
func TestUpgradeOfNAT(t *testing.T) {
	listen := func(t *testing.T, ns *netlab.Namespace, port int) (c *net.UDPConn) {
		var err error
		if ns.Do(t, func() { c, err = net.ListenUDP("udp4", &net.UDPAddr{Port: port}) }); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		return c
	}
	rules := func(t *testing.T) []string {
		return slices.Sorted(strings.Lines(netlab.Run(t, "iptables", "-t", "nat", "-S") + "\n"))
	}
	for _, release := range releases[1:] {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			netlab.MustPing(t, s.child.Namespace, netlab.InternetAddr)
			server := listen(t, s.Internet, 7000)
			clients := []*net.UDPConn{listen(t, s.stranger, 5060), listen(t, s.stranger, 40000), listen(t, s.child.Namespace, 123)}
			sources := func() (seen []string) {
				for _, c := range clients {
					_, _ = c.WriteTo([]byte{1}, &net.UDPAddr{IP: net.ParseIP(netlab.InternetAddr), Port: 7000})
					_ = server.SetReadDeadline(time.Now().Add(node.Patience))
					_, from, err := server.ReadFrom(make([]byte, 1))
					if err != nil {
						t.Fatalf("from %s: %v", c.LocalAddr(), err)
					}
					seen = append(seen, from.String())
				}
				return seen
			}
			before := sources()
			s.Stop(t)
			s.Programs = s.today
			s.Start(t)
			s.DoctorSilent(t)
			if after := sources(); !slices.Equal(after, before) {
				t.Errorf("the flows came from %v, and now from %v", before, after)
			}
			upgraded := rules(t)
			netlab.Run(t, "sh", "-ec", "iptables -t nat -F; iptables -t nat -X")
			netlab.Eventually(t, node.Patience, func() error {
				if fresh := rules(t); !slices.Equal(upgraded, fresh) {
					return fmt.Errorf("after the upgrade:\n%s\nwritten anew:\n%s", upgraded, fresh)
				}
				return nil
			})
		})
	}
}
