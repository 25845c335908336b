package datapath

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/tests/lab/suite"
)

// A generated packet states a length that ends anywhere in its headers. The bytes behind that end must
// change neither the verdict nor the packet that goes on, whatever this kernel would do with them.
func TestPaddingChangesNothing(t *testing.T) {
	suite.Quick(t)
	b, r, passed := newBench(t, Config{IPv6: true}), rand.New(rand.NewPCG(5, 1)), 0
	for program, ep := range map[string]endpoint.Endpoint{"from_container": b.a, "from_child": b.child} {
		link := skb{IfIndex: indexOf(t, b.d, ep.HostLink)}
		for range 500 {
			next, body := byte(protoUDP), udp(1, 2)
			for range r.IntN(4) {
				header := extension(next)
				if next = unix.IPPROTO_DSTOPTS; r.IntN(3) == 0 {
					next, header = unix.IPPROTO_FRAGMENT, []byte{header[0], 0, 0, 1, 0, 0, 0, 1}
				}
				body = slices.Concat(header, body)
			}
			packet, stated := packet6(ep.IPv6.Address, twin(b.outside), next, body), r.IntN(len(body))
			binary.BigEndian.PutUint16(packet[4:], uint16(stated))
			padded := frame{src: ep.PodMAC(), dst: ep.Generation.HostMAC(), typ: unix.ETH_P_IPV6, raw: packet}.bytes()
			want, wantOut, _ := b.run(t, program, padded[:len(padded)-len(body)+stated], link)
			got, out, _ := b.run(t, program, padded, link)
			if got != want || got != retDrop && !bytes.Equal(out, wantOut) {
				t.Fatalf("%s, %x: returns %d and %d bytes, but without padding %d and %d", program, packet, int32(got), len(out), int32(want), len(wantOut))
			}
			if got != retDrop {
				passed++
			}
		}
	}
	if passed < 100 || passed > 900 {
		t.Errorf("%d of 1,000 packets pass: the test proves little", passed)
	}
}
