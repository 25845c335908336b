package datapath

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
	"mknet/tests/lab/golden"
	"mknet/tests/lab/suite"
)

// allMaps returns every map by the name of its pin, and the types of datapath.c.
func allMaps(t *testing.T) (map[string]*ebpf.MapSpec, *btf.Spec) {
	t.Helper()
	clone, errClone := bpf.LoadClone()
	hello, errHello := bpf.LoadHello()
	four, errFour := specOf(endpoint.IPv4)
	six, errSix := specOf(endpoint.IPv6)
	if err := errors.Join(errClone, errHello, errFour, errSix); err != nil {
		t.Fatal(err)
	}
	all := map[string]*ebpf.MapSpec{}
	for _, object := range []*ebpf.CollectionSpec{clone, hello, four, six} {
		for name, m := range pins.Definitions(object) {
			if object == six {
				name = pins.Name(name, endpoint.IPv6)
			}
			all[name] = m
		}
	}
	typeOf := func(name string, size uint32) btf.Type {
		if name == "" {
			return nil
		}
		var s *btf.Struct
		if err := four.Types.TypeByName(name, &s); err != nil || size != 0 && s.Size != size {
			t.Fatalf("bpf/exported.h has no struct %s of %d bytes: %v", name, size, err)
		}
		return s
	}
	for name, row := range pins.Table {
		if m := row.Spec.Copy(); m != nil {
			m.Key, m.Value = typeOf(row.Key, m.KeySize), typeOf(row.Value, m.ValueSize)
			all[name] = m
		}
	}
	return all, four.Types
}

func TestEveryMapHasARow(t *testing.T) {
	suite.Quick(t)
	all, _ := allMaps(t)
	for name := range all {
		if name[0] != '.' && pins.Table[name].Lifetime == 0 && !pins.OnlyIPv6(name) {
			t.Errorf("map %s needs a row with a lifetime in pins/table.go", name)
		}
	}
	for name, row := range pins.Table {
		if all[name] == nil && row.Lifetime != pins.Unpinned {
			t.Errorf("pins/table.go has a row %s, but no object has that map", name)
		}
	}
}

// During an upgrade, the programs of a release and today's use the shared maps together. So
// every line of the golden file must stay true, and -update removes none.
func TestSharedMaps(t *testing.T) {
	suite.Quick(t)
	const path = "testdata/shared-maps.golden"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	frozen, have := strings.Split(strings.TrimSpace(string(text)), "\n"), sharedLayout(t)
	for _, line := range frozen {
		if !slices.Contains(have, line) {
			t.Errorf("a release relies on this: %s", line)
		}
	}
	for _, line := range have {
		if !slices.Contains(frozen, line) && !*golden.Update {
			t.Errorf("if all later builds can keep this, add it with -update: %s", line)
		}
	}
	if *golden.Update && !t.Failed() {
		if err := os.WriteFile(path, []byte(strings.Join(have, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func sharedLayout(t *testing.T) (lines []string) {
	all, types := allMaps(t)
	for _, row := range slices.Sorted(maps.Keys(pins.Table)) {
		for _, name := range slices.Compact([]string{row, pins.Name(row, endpoint.IPv6)}) {
			if m := all[name]; m != nil && pins.Table[row].Lifetime == pins.Shared {
				lines = append(lines, mapLayout(name, m)...)
			}
		}
	}
	for _, number := range slices.Sorted(maps.Keys(traceHooks)) {
		lines = append(lines, fmt.Sprintf("stubs find %s at %d", traceHooks[number], number))
	}
	for o := range outcomes {
		lines = append(lines, fmt.Sprintf("counts has %s at %d", o, o))
	}
	// Shared maps store these numbers, or the programs of two builds exchange them.
	for _, name := range []string{
		"ct_state", "ct_flag", "payer_flag", "record_flag", "names", "slot", "hook_word", "hello_slot", "hello_hook",
	} {
		var e *btf.Enum
		if err := types.TypeByName(name, &e); err != nil {
			t.Fatal(err)
		}
		for _, v := range e.Values {
			lines = append(lines, fmt.Sprintf("%s is %d", v.Name, v.Value))
		}
	}
	return lines
}

func mapLayout(name string, m *ebpf.MapSpec) []string {
	if m == nil {
		return nil
	}
	head := fmt.Sprintf("%s: %s, flags %d, key of %d bytes, value of %d bytes", name, m.Type, m.Flags, m.KeySize, m.ValueSize)
	return slices.Concat([]string{head}, fieldLayout(name+".key", m.Key, 0), fieldLayout(name+".value", m.Value, 0), mapLayout(name+".inner", m.InnerMap))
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
