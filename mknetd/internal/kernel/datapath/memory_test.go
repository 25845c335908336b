package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// The manual and the chart's request rest on these sizes.
func TestMemoryOfEmptyMaps(t *testing.T) {
	suite.Quick(t)
	spec, err := specOf(endpoint.IPv4)
	netlab.Must(t, err)
	for cpus, wantMiB := range map[int]uint64{2: 65, 64: 106} {
		var bytes uint64
		for name, m := range spec.Maps {
			entries, buckets := uint64(m.MaxEntries), uint64(1)
			switch m.Type {
			case ebpf.LRUHash:
				entries = uint64(pins.Table[name].Entries(m.MaxEntries, cpus))
			case ebpf.Hash, ebpf.PerCPUHash, ebpf.HashOfMaps:
			default:
				continue
			}
			for buckets < entries {
				buckets *= 2
			}
			// As in kernel/bpf/hashtab.c. Linux 6.1 reports only an estimate.
			const bucketBytes, headerBytes = 16, 48
			if bytes += buckets * bucketBytes; m.Flags == 0 {
				bytes += entries * uint64(headerBytes+(m.KeySize+7)&^7+(m.ValueSize+7)&^7)
			}
		}
		if t.Logf("%d CPUs: %d MiB", cpus, bytes>>20); bytes>>20 > wantMiB {
			t.Errorf("want at most %d MiB", wantMiB)
		}
	}
}

// The kernel allocates each entry in the packet's path, from a small cache for each CPU.
func TestBurstOfNewFlowsStaysInItsShare(t *testing.T) {
	const flows = 50_000
	d := open(t, Config{Flows: DefaultFlows})
	a := startPod(t, d, 10, 1500)
	netlab.Run(t, "sh", "-ec", "ip link add sink arp off up type veth peer name drain; ip link set drain up; ip route add 192.0.2.0/24 dev sink")
	defer netlab.Run(t, "ip", "link", "del", "sink")
	l := enforced(t, d, a)
	l.apply(documents(t, clientOnly))
	out, before := a.burst(t, "tcp"), a.counters(t)[Stack].Packets
	for sent := 0; sent < flows; {
		var batch [][]byte
		for ; len(batch) < burstBatch && sent < flows; sent++ {
			batch = append(batch, tcp(uint16(1+sent), 80, synFlag))
		}
		out.send(netip.MustParseAddr("192.0.2.1"), batch)
		a.await(t, Stack, before+uint64(sent))
	}
	netlab.Eventually(t, patience, func() error { // the last packets are counted before they are judged
		entries := 0
		err := d.Policy().eachFlow(func(flowKey, bpf.ProgramCt) error { entries++; return nil })
		if entries != 2*flows {
			return errors.Join(err, fmt.Errorf("policy_conntrack has %d entries for %d flows", entries, flows))
		}
		return err
	})
}

// openWith lets a test's data path start again, after change has redefined one shared map.
func (l *policyLab) openWith(name string, change func(*ebpf.MapSpec)) {
	spec, err := specOf(endpoint.IPv4)
	netlab.Must(l.t, err)
	change(spec.Maps[name])
	m, err := ebpf.NewMap(spec.Maps[name])
	netlab.Must(l.t, err)
	path := filepath.Join(MapsDir(l.d.cfg.Dir), name)
	netlab.Must(l.t, errors.Join(os.Remove(path), m.Pin(path), m.Close()))
	l.d = again(l.t.(*testing.T), l.d, l.eps...)
	l.begin()
	l.apply(documents(l.t, clientOnly))
}

// Releases up to 0.4 allocate policy_conntrack in advance, and accept no other.
func TestPreallocatedFlowsStay(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	l.openWith("policy_conntrack", func(m *ebpf.MapSpec) { m.Flags, m.MaxEntries = 0, smallTable })
	netlab.Must(t, l.d.EnableIPv6())
	for _, table := range l.d.flowTables() {
		if m := table.conntrack; m.Flags() != 0 || m.MaxEntries() != smallTable {
			t.Errorf("%s: flags %d, %d entries", table.family, m.Flags(), m.MaxEntries())
		}
	}
	if !l.connect(0, 1) {
		t.Error("a connection gets no reply")
	}
}

// Most of these flows are beyond the endpoint's share.
func TestSmallestHostKeeps50000DatagramFlows(t *testing.T) {
	const flows = 50_000
	l := newPolicyLab(t, Config{Flows: DefaultFlows}, endpoint.Multikernel, "10.9.0.10")
	l.openWith("policy_overflow", func(m *ebpf.MapSpec) { m.MaxEntries = pins.Table["policy_overflow"].Entries(DefaultFlows, 1) })
	began, err := monotonic()
	netlab.Must(t, err)
	for port := range uint16(flows) {
		l.out(peerAddr, protoUDP, udp(port, 443))
	}
	if c, err := l.d.Policy().collectAt(began); err != nil || c.Entries+c.Overflow != 2*flows {
		t.Errorf("collected %+v, %v, want two entries for each of %d flows", c, err, flows)
	}
}
