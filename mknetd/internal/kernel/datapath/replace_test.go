package datapath

import (
	"net/netip"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cilium/ebpf"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// bucketMates returns two addresses that share a bucket. A replaced element moves to the head of
// its bucket, so only such keys change their order.
func bucketMates(t *testing.T, m *ebpf.Map) (mates [2]netip.Addr) {
	value := make([]byte, m.ValueSize())
	putAll := func(keys [][4]byte) (order [][4]byte) {
		for _, key := range keys {
			netlab.Must(t, m.Put(key, value))
		}
		var key [4]byte
		for all := m.Iterate(); all.Next(&key, value); {
			order = append(order, key)
		}
		return order
	}
	var keys [][4]byte
	for i := range 4000 {
		keys = append(keys, [4]byte{10, 9, byte(1 + i/64), byte(i%64*4 + 2)})
	}
	before := putAll(keys)
	for i, key := range putAll(before) {
		netlab.Must(t, m.Delete(key))
		if key != before[i] {
			mates = [2]netip.Addr{netip.AddrFrom4(key), netip.AddrFrom4(before[i])}
		}
	}
	return mates
}

// An endpoint without a point is open, and a lookup can miss a point while it is replaced.
func TestNoPacketPassesWhileAPointIsReplaced(t *testing.T) {
	suite.Slow(t)
	l := newPolicyLab(t, Config{}, endpoint.Veth)
	points := l.d.objects.PolicyPoints
	mates := bucketMates(t, points)
	ep := pod(mates[0].String(), 1500)
	addLink(t, ep)
	netlab.Must(t, l.d.Ensure(ep))
	l.add(ep)
	l.apply(documents(t, "sg g {}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"))
	point, err := points.LookupBytes(ep.Address.As4())
	netlab.Must(t, err)

	var writer sync.WaitGroup
	var ended atomic.Bool
	var judged atomic.Int64
	defer writer.Wait()
	defer ended.Store(true)
	writer.Go(func() {
		for i := 0; !ended.Load(); i++ {
			if err := points.Put(mates[i%2].As4(), point); err != nil {
				t.Error(err)
				return
			}
			// mknetd does not replace a point twice during one packet.
			for at := judged.Load(); at == judged.Load() && !ended.Load(); {
				runtime.Gosched()
			}
		}
	})
	syn := ipv4{src: netip.MustParseAddr(peerAddr), dst: ep.Address, proto: protoTCP, payload: tcp(9, 80, synFlag)}
	program, data := inFamily(l.d, false, "host_ingress", frame{ip: &syn}.bytes())
	for i := range 200_000 {
		dropped, err := program.Run(&ebpf.RunOptions{Data: data})
		judged.Add(1)
		if err != nil || dropped != 1 {
			t.Fatalf("packet %d has passed a closed ingress (%v)", i, err)
		}
	}
}
