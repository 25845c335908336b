package datapath

import (
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/features"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/tests/lab/suite"
)

// The costs are only logged, because each kernel counts in its own way.
func TestVerifierCost(t *testing.T) {
	suite.Quick(t)
	needBPF(t)
	costs, err := MeasureVerifier()
	if err != nil || len(costs) == 0 {
		t.Fatal(costs, err)
	}
	for _, c := range costs {
		t.Log(c)
		if c.Instructions == 0 {
			t.Errorf("%s has no cost", c.Program)
		}
	}
}

// A kernel without BTF does not know the type of the context. No kernel does if it has
// another name. `make kernels KERNELS=minimal` boots the real thing.
func TestProgramsLoadWithoutBTF(t *testing.T) {
	needBPF(t)
	for name, read := range map[string]func() (*ebpf.CollectionSpec, error){"datapath.c": bpf.LoadProgram, "tls.c": bpf.LoadHello, "clone.c": bpf.LoadClone} {
		spec, err := read()
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range pins.Definitions(spec) {
			if m.Type != ebpf.RingBuf {
				m.MaxEntries = min(m.MaxEntries, 1024)
			}
		}
		for _, p := range spec.Programs {
			for i := range p.Instructions {
				if f := btf.FuncMetadata(&p.Instructions[i]); f != nil {
					renameContext(f)
				}
			}
		}
		if name != "clone.c" { // clone.c has no global function, so mknetd loads it as it is
			bpf.TagContext(spec)
		}
		loaded, err := ebpf.NewCollection(spec)
		if err == nil {
			loaded.Close()
		} else if linuxAtLeast(t, 6, 8) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func renameContext(f *btf.Func) {
	for _, p := range f.Type.(*btf.FuncProto).Params {
		if pointer, ok := btf.As[*btf.Pointer](p.Type); ok {
			if s, ok := btf.As[*btf.Struct](pointer.Target); ok && s.Name == "__sk_buff" {
				s.Name = "unknown"
			}
		}
	}
}

func linuxAtLeast(t *testing.T, major, minor uint32) bool {
	version, err := features.LinuxVersionCode()
	if err != nil {
		t.Fatal(err)
	}
	return version >= major<<16|minor<<8
}
