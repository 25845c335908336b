package datapath

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// eachPin calls f with the path of each pin and the lifetime of its row.
func eachPin(t *testing.T, d *Datapath, f func(path string, l pins.Lifetime) error) {
	t.Helper()
	entries, err := os.ReadDir(MapsDir(d.cfg.Dir))
	for _, e := range entries {
		row := e.Name()
		if pins.OnlyIPv6(row) {
			row = row[:len(row)-1]
		}
		err = errors.Join(err, f(filepath.Join(MapsDir(d.cfg.Dir), e.Name()), pins.Table[row].Lifetime))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func pinnedIDs(t *testing.T, d *Datapath) map[string]ebpf.MapID {
	t.Helper()
	ids := map[string]ebpf.MapID{}
	eachPin(t, d, func(path string, _ pins.Lifetime) error {
		m, err := ebpf.LoadPinnedMap(path, nil)
		if err != nil {
			return err
		}
		defer m.Close()
		info, err := m.Info()
		if err == nil {
			ids[path], _ = info.ID()
		}
		return err
	})
	return ids
}

// poseAsOtherBuild gives another layout to each pin that may have one.
func poseAsOtherBuild(t *testing.T, d *Datapath) {
	t.Helper()
	eachPin(t, d, func(path string, l pins.Lifetime) error {
		if l == pins.Shared {
			return nil
		}
		m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 999, MaxEntries: 1})
		if err != nil {
			return err
		}
		return errors.Join(os.Remove(path), m.Pin(path), m.Close())
	})
	if err := os.Rename(filepath.Join(d.cfg.Dir, buildMark+bpf.Build()), filepath.Join(d.cfg.Dir, buildMark+"other")); err != nil {
		t.Fatal(err)
	}
}

// A dual-stack node starts after a build with other layouts, and keeps the maps that the table says.
func TestLifetimesOfMaps(t *testing.T) {
	b := newBench(t, Config{IPv6: true})
	needAll := func() {
		for _, row := range pins.Table {
			netlab.Must(t, b.d.pins.Need(row.User))
		}
	}
	needAll()
	for _, c := range []struct {
		name      string
		keeps     pins.Lifetime
		endpoints []endpoint.Endpoint // without any, IPv6 comes after Activate
	}{
		{"another build, IPv6 comes later", pins.Shared, nil},
		{"another build", pins.Shared, []endpoint.Endpoint{b.a, b.b}},
		{"the same build", pins.PerBuild, []endpoint.Endpoint{b.a, b.b}},
	} {
		if c.keeps == pins.Shared {
			poseAsOtherBuild(t, b.d)
		}
		before := pinnedIDs(t, b.d)
		b.d.cfg.IPv6 = c.endpoints != nil
		b.d = again(t, b.d, c.endpoints...)
		if err := errors.Join(b.d.EnableIPv6(), b.d.Ensure(b.a)); err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		needAll()
		after := pinnedIDs(t, b.d)
		if len(after) != len(before) {
			t.Errorf("%s: %d pins, before %d", c.name, len(after), len(before))
		}
		eachPin(t, b.d, func(path string, l pins.Lifetime) error {
			if kept := before[path] == after[path]; kept != (l >= c.keeps) {
				t.Errorf("%s: %s is kept: %v", c.name, path, kept)
			}
			return nil
		})
		fragment := packet6(b.a.IPv6.Address, twin(b.outside), unix.IPPROTO_FRAGMENT, []byte{protoUDP, 0, 0, 1, 0, 0, 0, 1}, udp(1, 2)[:8])
		f := frame{src: b.a.PodMAC(), dst: b.a.Generation.HostMAC(), typ: unix.ETH_P_IPV6, raw: fragment}
		if ret, _, _ := b.run(t, "from_container", f.bytes(), skb{IfIndex: indexOf(t, b.d, b.a.HostLink)}); ret == retDrop {
			t.Errorf("%s: a fragment is dropped", c.name)
		}
	}
}
