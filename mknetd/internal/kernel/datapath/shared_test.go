package datapath

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
)

// During an upgrade, the programs of a release and today's use the shared maps together. So
// every line of the golden file, which comes from the released objects, must stay true. New
// fields may take spare bytes; add their lines with the next release.
func TestSharedMaps(t *testing.T) {
	spec, err := bpf.LoadProgram()
	if err != nil {
		t.Fatal(err)
	}
	hellos, err := bpf.LoadHello()
	if err != nil {
		t.Fatal(err)
	}
	spec.Maps[hellosMap] = hellos.Maps[hellosMap]
	golden, err := os.ReadFile("testdata/shared-maps.golden")
	if err != nil || len(golden) == 0 {
		t.Fatalf("%d bytes, %v", len(golden), err)
	}
	have := sharedLayout(spec)
	for line := range strings.Lines(string(golden)) {
		if line = strings.TrimSpace(line); !slices.Contains(have, line) {
			t.Errorf("a release relies on this: %s", line)
		}
	}
	t.Logf("this build has:\n%s", strings.Join(have, "\n"))
}

func sharedLayout(spec *ebpf.CollectionSpec) (lines []string) {
	for _, name := range append(slices.Sorted(maps.Keys(shared)), hellosMap) {
		m := spec.Maps[name]
		lines = append(lines, fmt.Sprintf("%s: %s, flags %d, key of %d bytes, value of %d bytes", name, m.Type, m.Flags, m.KeySize, m.ValueSize))
		lines = slices.Concat(lines, fieldLayout(name+".key", m.Key, 0), fieldLayout(name+".value", m.Value, 0))
	}
	for _, number := range slices.Sorted(maps.Keys(traceHooks)) {
		lines = append(lines, fmt.Sprintf("stubs find %s at %d", traceHooks[number], number))
	}
	for o := range outcomes {
		lines = append(lines, fmt.Sprintf("counts has %s at %d", o, o))
	}
	return lines
}

func fieldLayout(path string, t btf.Type, offset uint32) (lines []string) {
	if t == nil {
		return nil
	}
	switch t := btf.UnderlyingType(t).(type) {
	case *btf.Array:
		return fieldLayout(fmt.Sprintf("%s[%d]", path, t.Nelems), t.Type, offset)
	case *btf.Struct:
		for _, m := range t.Members {
			if !slices.Contains([]string{"pad", "spare", "zero"}, m.Name) {
				lines = append(lines, fieldLayout(path+"."+m.Name, m.Type, offset+m.Offset.Bytes())...)
			}
		}
		return lines
	}
	return []string{fmt.Sprintf("%s: %s at %d", path, t.TypeName(), offset)}
}
