package datapath

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/tests/lab/edges"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// cloneAddresses are the variables of bpf/clone.c.
var cloneAddresses = map[string]netip.Addr{
	"inner": netip.MustParseAddr("192.168.241.2"), "inner_gateway": netip.MustParseAddr("192.168.241.1"),
	"outer": netip.MustParseAddr("172.30.0.2"), "outer_gateway": netip.MustParseAddr("172.30.0.1"),
	"inner6": netip.MustParseAddr("fd00:1::2"), "outer6": netip.MustParseAddr("fd00:2::6"),
}

// loadClone returns a function that runs a program of a clone. Its result is the frame that goes on, or nil.
func loadClone(t *testing.T) func(program string, f frame) []byte {
	needBPF(t)
	spec, err := bpf.LoadClone()
	netlab.Must(t, err)
	for name, a := range cloneAddresses {
		netlab.Must(t, spec.Variables[name].Set(a.AsSlice()))
	}
	loaded, err := ebpf.NewCollection(spec)
	netlab.Must(t, err)
	t.Cleanup(loaded.Close)
	return func(program string, f frame) []byte {
		o := ebpf.RunOptions{Data: f.bytes(), DataOut: make([]byte, 256)}
		verdict, err := loaded.Programs[program].Run(&o)
		netlab.Must(t, err)
		if verdict == retDrop {
			return nil
		}
		return o.DataOut
	}
}

func TestNearMissesOfAClone(t *testing.T) {
	suite.Quick(t)
	run := loadClone(t)
	at := cloneAddresses
	from := func(peer netip.Addr) func(netip.Addr) frame {
		return func(a netip.Addr) frame { return between(peer, a, protoUDP, udp(1, 2)) }
	}
	to := func(peer netip.Addr) func(netip.Addr) frame {
		return func(a netip.Addr) frame { return between(a, peer, protoUDP, udp(1, 2)) }
	}
	arp := func(sender, target netip.Addr) frame {
		return frame{typ: unix.ETH_P_ARP, raw: arpPacket(2, [6]byte{2}, sender, [6]byte{}, target)}
	}
	advertised := func(a netip.Addr) frame {
		return between(at["inner6"], endpoint.ChildGateway6, protoICMP, icmp(136, 0, 0, a.AsSlice()...))
	}
	for i, c := range []struct {
		program, before, after string
		dropsOthers            bool
		frame                  func(netip.Addr) frame
	}{
		{"from_clone", "inner", "outer", true, to(nearPeer)},
		{"from_clone", "inner6", "outer6", true, to(twin(nearPeer))},
		{"from_clone", "inner6", "outer6", true, advertised},
		{"from_clone", "inner_gateway", "outer_gateway", false, from(at["inner"])},
		{"from_clone", "inner", "outer", true, func(a netip.Addr) frame { return arp(a, nearPeer) }},
		{"to_clone", "outer", "inner", false, from(nearPeer)},
		{"to_clone", "outer6", "inner6", false, from(twin(nearPeer))},
		{"to_clone", "outer_gateway", "inner_gateway", false, to(at["outer"])},
		{"to_clone", "outer", "inner", true, func(a netip.Addr) frame { return arp(at["outer_gateway"], a) }},
		{"to_clone", "outer_gateway", "inner_gateway", true, func(a netip.Addr) frame { return arp(a, at["outer"]) }},
	} {
		what := fmt.Sprintf("row %d, %s of %s", i, c.before, c.program)
		isTranslated := func(a netip.Addr) bool { return bytes.Contains(run(c.program, c.frame(a)), at[c.after].AsSlice()) }
		wantExactAddress(t, what, isTranslated, at[c.before])
		if c.dropsOthers {
			wantExactAddress(t, what, func(a netip.Addr) bool { return run(c.program, c.frame(a)) != nil }, at[c.before])
		}
	}
	isDropped := func(a netip.Addr) bool { return run("from_guest", from(at["inner6"])(a)) == nil }
	edges.Check(t, isDropped, "fe80::", "fe80::2-fe80:0:0:0:x", "ff00::-ffff:x")
	wantExact(t, "port of DHCPv6", func(b []byte) bool {
		request := between(netip.MustParseAddr("fe80::2"), netip.MustParseAddr("ff02::1:2"), protoUDP, b)
		return run("from_guest", request) != nil
	}, udp(546, 547), 2, 2)
}
