package datapath

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/cilium/ebpf"

	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
)

// MapNames lists the maps that DumpMap can show.
func MapNames() []string {
	all, err := dumpable()
	if err != nil {
		return nil
	}
	return slices.Sorted(maps.Keys(all))
}

// dumpable returns the maps of both families that have rows. Reading the objects is slow.
var dumpable = sync.OnceValues(func() (map[string]*ebpf.MapSpec, error) {
	all := map[string]*ebpf.MapSpec{}
	for _, f := range []endpoint.Family{endpoint.IPv4, endpoint.IPv6} {
		spec, err := specOf(f)
		if err != nil {
			return nil, err
		}
		for name, m := range pins.Definitions(spec) {
			if pins.Table[name].Lifetime > pins.Unpinned && m.Type != ebpf.RingBuf && m.Type != ebpf.ProgramArray {
				all[m.Name] = m
			}
		}
	}
	return all, nil
})

// DumpMap calls f with each row of a map. dir is Config.Dir.
func DumpMap(dir, name string, f func(Row) error) error {
	of, err := mapSpec(name)
	if err != nil {
		return err
	}
	m, err := ebpf.LoadPinnedMap(filepath.Join(dir, mapsDir, name), &ebpf.LoadPinOptions{ReadOnly: true})
	if errors.Is(err, fs.ErrNotExist) && pins.OnlyIPv6(name) {
		return nil // IPv6 is off
	}
	if errors.Is(err, fs.ErrNotExist) && pins.Table[name].User != pins.Always && hasStarted(dir) {
		return nil // its first user has not come
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("map %s: is not in %s: mknetd makes it when it starts", name, dir)
	}
	if err != nil {
		return fmt.Errorf("map %s: %w", name, err)
	}
	defer m.Close()
	if m.KeySize() != of.KeySize || m.Type() != ebpf.HashOfMaps && m.ValueSize() != of.ValueSize {
		return fmt.Errorf("map %s: another build of mknetd made it: use that one", name)
	}
	show := func(key, value []byte) error {
		if of.Type == ebpf.Array || of.Type == ebpf.PerCPUArray {
			if strings.Trim(string(value), "\x00") == "" {
				return nil // arrays have all their entries from the start
			}
		}
		for _, row := range rowsOf(name, of, key, value) {
			if err := f(row); err != nil {
				return err
			}
		}
		return nil
	}
	var key []byte
	entries := m.Iterate()
	if of.Type != ebpf.PerCPUArray && of.Type != ebpf.PerCPUHash {
		var value []byte
		for entries.Next(&key, &value) {
			if err := show(key, value); err != nil {
				return err
			}
		}
		return entries.Err()
	}
	var each [][]byte
	for entries.Next(&key, &each) {
		if name == "counts" || name == "policy_reasons" {
			each = [][]byte{sum(each)}
		}
		for _, value := range each {
			if err := show(key, value); err != nil {
				return err
			}
		}
	}
	return entries.Err()
}

// hasStarted returns true if a mknetd has pinned its maps in dir.
func hasStarted(dir string) bool {
	_, err := os.Stat(filepath.Join(MapsDir(dir), "endpoints"))
	return err == nil
}

// sum adds up the counters of all CPUs.
func sum(each [][]byte) []byte {
	total := make([]byte, len(each[0]))
	for _, v := range each {
		for i := 0; i+8 <= len(v); i += 8 {
			binary.NativeEndian.PutUint64(total[i:], binary.NativeEndian.Uint64(total[i:])+binary.NativeEndian.Uint64(v[i:]))
		}
	}
	return total
}

// MapFields returns the fields that the rows of a map can have, with sample values.
func MapFields(name string) (Row, error) {
	of, err := mapSpec(name)
	if err != nil {
		return nil, err
	}
	// Rows leave out the zero elements of arrays, so set every byte.
	ones := func(n uint32) []byte { return bytes.Repeat([]byte{1}, int(n)) }
	return rowsOf(name, of, ones(of.KeySize), ones(of.ValueSize))[0], nil
}

func mapSpec(name string) (*ebpf.MapSpec, error) {
	all, err := dumpable()
	if err == nil && all[name] == nil {
		err = fmt.Errorf("map %q: must be one of %s", name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
	}
	return all[name], err
}
