package datapath

import (
	"net/netip"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

// In netfilter's OUTPUT hook, a softirq can judge another packet between a denial and the rule that
// asks whether to reject. Neither packet may get the other's reply.
func TestRejectionBelongsToItsPacket(t *testing.T) {
	inEachFamily(t, func(t *testing.T, cfg Config) {
		l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
		l.apply(nil)
		var syns [2]frame
		for i, own := range []string{"egressDefault: deny", "egressDefault: reject"} {
			w := l.wanted(l.eps[i])
			w.Own = own
			netlab.Must(t, l.enforce.SetEndpoint(w))
			syns[i].ip = &ipv4{src: l.eps[i].Address, dst: netip.MustParseAddr(peerAddr), proto: protoTCP, payload: tcp(5, 80, synFlag)}
		}
		stayOnOneCPU(t)
		for _, order := range [][]int{{0, 1}, {1, 0}} {
			for _, i := range order {
				if l.run(policy.Egress, i, syns[i], skb{}) != retDrop {
					t.Fatalf("packet %d passes", i)
				}
			}
			for _, i := range order {
				if got := l.handTo("rejects", syns[i], skb{}); int(got) != i {
					t.Errorf("order %v: rejects returns %d for packet %d", order, got, i)
				}
			}
		}
	})
}

func stayOnOneCPU(t *testing.T) {
	t.Helper()
	runtime.LockOSThread() // the thread ends with the test, and so does its affinity
	var allowed, one unix.CPUSet
	netlab.Must(t, unix.SchedGetaffinity(0, &allowed))
	for cpu := 0; one.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	netlab.Must(t, unix.SchedSetaffinity(0, &one))
}
