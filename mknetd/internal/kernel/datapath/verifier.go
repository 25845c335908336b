package datapath

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
)

// VerifierLimit is how many instructions the kernel's verifier follows before it
// refuses a program (include/linux/bpf.h: BPF_COMPLEXITY_LIMIT_INSNS).
const VerifierLimit = 1_000_000

// ErrNoCosts comes from MeasureVerifier after the kernel has accepted the programs.
var ErrNoCosts = errors.New("the kernel does not report the cost of a program (needs Linux 5.16)")

// VerifierCost is the work that the verifier had with one program.
type VerifierCost struct {
	Program      string  `json:"program"`
	Instructions uint32  `json:"instructions"` // on all paths together
	Limit        uint32  `json:"limit"`        // VerifierLimit
	Percent      float64 `json:"percent"`
}

// loadPrograms is like spec.LoadAndAssign, also on a kernel without BTF.
func loadPrograms(spec *ebpf.CollectionSpec, to any, options *ebpf.CollectionOptions) error {
	bpf.TagContext(spec)
	err := spec.LoadAndAssign(to, options)
	if err == nil {
		return nil
	}
	if _, noBTF := os.Stat("/sys/kernel/btf/vmlinux"); noBTF != nil && !bpf.KernelKnowsTag() {
		return fmt.Errorf("load the programs (before Linux 6.8 they need CONFIG_DEBUG_INFO_BTF): %w", err)
	}
	return fmt.Errorf("load the programs: %w", err)
}

// MeasureVerifier loads the programs with small maps, to measure them. The list is
// sorted by name. The names of programs for IPv6 end with 6.
func MeasureVerifier() (list []VerifierCost, err error) {
	clone, err := loadSampleClone()
	if err != nil {
		return nil, fmt.Errorf("load the programs for clones: %w", err)
	}
	defer clone.Close()
	programs := maps.Clone(clone.Programs)
	for f, suffix := range map[endpoint.Family]string{endpoint.IPv4: "", endpoint.IPv6: "6"} {
		p, err := loadSample[bpf.ProgramPrograms](specOf(f))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f, err)
		}
		defer p.Close()
		for name, program := range byName(p) {
			programs[name+suffix] = program
		}
		hellos, err := loadSample[helloPrograms](helloSpec(f))
		if err != nil {
			return nil, fmt.Errorf("%s, the check of TLS server names: %w", f, err)
		}
		defer hellos.close()
		for name, program := range byName(hellos) {
			programs[name+suffix] = program
		}
	}
	for name, program := range programs {
		info, err := program.Info()
		if err != nil {
			return nil, fmt.Errorf("program %s: %w", name, err)
		}
		n, ok := info.VerifiedInstructions()
		if !ok {
			return nil, ErrNoCosts
		}
		list = append(list, VerifierCost{name, n, VerifierLimit, float64(n) * 100 / VerifierLimit})
	}
	slices.SortFunc(list, func(a, b VerifierCost) int { return strings.Compare(a.Program, b.Program) })
	return list, nil
}

func loadSample[T any](spec *ebpf.CollectionSpec, err error) (*T, error) {
	if err != nil {
		return nil, err
	}
	for _, m := range pins.Definitions(spec) {
		if m.Type != ebpf.RingBuf { // its size must be a number of pages
			m.MaxEntries = min(m.MaxEntries, 1024)
		}
	}
	programs := new(T)
	return programs, loadPrograms(spec, programs, nil)
}

// loadSampleClone sets different addresses, because the verifier skips the branches that
// constants rule out.
func loadSampleClone() (*ebpf.Collection, error) {
	spec, err := bpf.LoadClone()
	if err != nil {
		return nil, err
	}
	for i, name := range []string{"inner", "inner_gateway", "outer", "outer_gateway"} {
		if err := spec.Variables[name].Set([4]byte{192, 0, 2, byte(i + 1)}); err != nil {
			return nil, err
		}
	}
	for i, name := range []string{"inner6", "outer6"} {
		if err := spec.Variables[name].Set([16]byte{0xfd, 15: byte(i + 1)}); err != nil {
			return nil, err
		}
	}
	return ebpf.NewCollection(spec)
}
