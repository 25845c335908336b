package migrate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
)

const (
	programsDir = "programs" // only release 0.1 has it, so it goes last
	flowMap     = "policy_conntrack"
	// oldFlowBytes is the size of a value in release 0.1's flowMap. Today's begins with the same fields.
	oldFlowBytes = 32
)

// replacePins detaches the old programs and removes their maps, except for the admitted
// flows. Before Linux 6.6 the programs are tc filters, which today's replace in place.
func replacePins(dir string) error {
	if !exists(dir, programsDir) {
		return nil
	}
	links, err := filepath.Glob(filepath.Join(dir, "links", "*"))
	for _, pin := range links {
		err = errors.Join(err, detach(pin))
	}
	if err != nil {
		return err
	}
	flows := filepath.Join(dir, "maps", flowMap)
	maps, errMaps := filepath.Glob(filepath.Join(dir, "maps", "*"))
	marks, errMarks := filepath.Glob(filepath.Join(dir, "build-*")) // of a later build that has run here before
	err = errors.Join(errMaps, errMarks, os.RemoveAll(filepath.Join(dir, "links")))
	for _, pin := range append(marks, maps...) {
		if pin != flows {
			err = errors.Join(err, os.Remove(pin))
		}
	}
	if err != nil {
		return err
	}
	stepDone().Here()
	if err := convertFlows(flows); err != nil {
		return fmt.Errorf("convert map %s: %w", flowMap, err)
	}
	stepDone().Here()
	return os.RemoveAll(filepath.Join(dir, programsDir))
}

// detach takes a TCX program off its link at once. Removing the pin would do so only later.
func detach(pin string) error {
	l, err := link.LoadPinnedLink(pin, nil)
	if err == nil {
		err = errors.Join(l.Detach(), l.Close())
	}
	if err != nil {
		return fmt.Errorf("detach %s: %w", pin, err)
	}
	return nil
}

// convertFlows replaces the map by one with today's layout. Without its entries, a policy
// would drop the replies of open connections. The entries have old epochs, so the new
// programs judge each flow again.
func convertFlows(pin string) error {
	old, err := ebpf.LoadPinnedMap(pin, nil)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer old.Close()
	if old.ValueSize() != oldFlowBytes {
		return nil
	}
	spec, err := bpf.LoadProgram()
	if err != nil {
		return err
	}
	defined := pins.Definitions(spec)[flowMap]
	defined.Name = flowMap
	next, err := ebpf.NewMap(defined)
	if err != nil {
		return err
	}
	defer next.Close()
	var key, value []byte
	longer := make([]byte, next.ValueSize())
	all := old.Iterate()
	for all.Next(&key, &value) {
		copy(longer, value)
		if err := next.Put(key, longer); err != nil {
			return err
		}
	}
	if err := all.Err(); err != nil {
		return err
	}
	if err := next.Pin(pin + "_new"); err != nil {
		return err
	}
	return os.Rename(pin+"_new", pin)
}
