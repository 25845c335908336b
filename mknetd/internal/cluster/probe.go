package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	// StateDir is the directory of this package, below mknetd's stateDir.
	StateDir = "kubernetes"

	smallPacketBytes = 84 // as ping sends them
	maxNamedNodes    = 5
)

// Outage is a fault of the network between this node and others, with the next step.
type Outage struct{ What, Do string }

// Probe sends small and full-size packets to all other nodes, between addresses of the pod
// ranges, so that they take the way of pods' packets. It returns one Outage for each cause.
func Probe(ctx context.Context, stateDir string) ([]Outage, error) {
	var t topology
	text, err := os.ReadFile(filepath.Join(stateDir, StateDir, topologyFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // the node has not joined, which its health says
	}
	if err == nil {
		err = json.Unmarshal(text, &t)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", topologyFile, err)
	}
	try := func(nodes []machine, from netip.Addr, to func(machine) netip.Addr, sizeBytes int) (replied, silent []machine) {
		var addrs []netip.Addr
		for _, m := range nodes {
			addrs = append(addrs, to(m))
		}
		lost, failed := silentHosts(ctx, from, addrs, sizeBytes)
		err = errors.Join(err, failed)
		for _, m := range nodes {
			if slices.Contains(lost, to(m)) {
				silent = append(silent, m)
			} else {
				replied = append(replied, m)
			}
		}
		return replied, silent
	}
	routed := slices.DeleteFunc(slices.Clone(t.Others), func(m machine) bool { return t.Encryption.Required && t.Encryption.Obstacles[m.Name] != "" })
	reached, cutOff := try(routed, t.Self.tunnelAddr(), machine.tunnelAddr, smallPacketBytes)
	whole, narrow := try(reached, t.Self.tunnelAddr(), machine.tunnelAddr, t.MTUBytes)
	filtered, down := try(cutOff, netip.IPv4Unspecified(), func(m machine) netip.Addr { return m.Addr }, smallPacketBytes)
	// IPv6 takes the same cables, so it is tried only where IPv4 works.
	dual := slices.DeleteFunc(whole, func(m machine) bool { return !m.IPv6.Range.IsValid() })
	_, without6 := try(dual, t.Self.IPv6.tunnelAddr(), func(m machine) netip.Addr { return m.IPv6.tunnelAddr() }, t.MTUBytes)
	if err != nil {
		return nil, err
	}
	return slices.Concat(t.unencrypted(), t.missingFences(), t.explain(down, filtered, narrow, without6)), nil
}

// outage returns one Outage that names up to limit of the nodes, or none without nodes.
func (t topology) outage(nodes []machine, limit int, what, do string) []Outage {
	if len(nodes) == 0 {
		return nil
	}
	var names []string
	for _, m := range nodes[:min(len(nodes), limit)] {
		names = append(names, fmt.Sprintf("%s (%s)", m.Name, m.Addr))
	}
	if len(nodes) > len(names) {
		names = append(names, fmt.Sprintf("%d more", len(nodes)-len(names)))
	}
	return []Outage{{fmt.Sprintf("between %s and %s, %s", t.Self.Name, strings.Join(names, ", "), what), do}}
}

func (t topology) explain(down, filtered, narrow, without6 []machine) (found []Outage) {
	add := func(nodes []machine, what, do string) {
		found = append(found, t.outage(nodes, maxNamedNodes, what, do)...)
	}
	cause, fix, wireBytes := "the network probably drops the addresses of pods", "let the network route the pod ranges, or set kubernetes.routes: vxlan", t.MTUBytes
	if t.Port != 0 {
		cause, fix = fmt.Sprintf("UDP port %d is probably closed", t.Port), fmt.Sprintf("open UDP port %d between the nodes, in both directions", t.Port)
		wireBytes += HeaderBytes
	}
	if e := t.Encryption; e.HeaderBytes != 0 {
		ports := fmt.Sprint(e.Port)
		if !e.Required {
			ports += fmt.Sprint(" and ", t.Port)
		}
		cause, fix = "a firewall probably drops WireGuard or VXLAN", "open UDP port "+ports+" between the nodes, and "+t.firewallAdvice()
		wireBytes += e.HeaderBytes
	}
	add(down, "no packet gets a reply: the other node is down, has no route, or is behind a firewall",
		"see if it is up, and ask ip route get for its address. If both are fine, "+fix)
	add(filtered, "packets of pods are lost although the nodes reach each other: "+cause,
		fix+". Also see if mknetd runs there, with the same configuration")
	add(narrow, fmt.Sprintf("small packets pass and those of %d bytes are lost: the network's MTU is less than %d", t.MTUBytes, wireBytes),
		"give the NICs of all nodes an MTU that the network carries: ip link set NIC mtu BYTES")
	fix = "set kubernetes.ipv6 there too, and look for rules that drop ICMPv6: ip6tables -vnL INPUT"
	if t.Port == 0 {
		fix += ". Direct routes also need an IPv6 address on each node, and a network that routes the IPv6 pod ranges"
	}
	add(without6, "IPv6 packets of pods are lost although IPv4 works", fix)
	return found
}
