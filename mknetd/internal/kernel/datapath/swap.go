package datapath

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/cilium/ebpf"

	"mknet/internal/crash"
	"mknet/mknetd/internal/kernel/datapath/bpf"
)

// These are the places of the programs that judge IPv4, see bpf/hooks.h. IPv6 has the next place.
const (
	judgePlace = uint32(bpf.ProgramSlotJUDGE)
	helloPlace = uint32(bpf.ProgramHelloSlotHELLO_CHECK)
)

var hookPlaced = crash.New("datapath.hook-placed")

// swap makes the stubs jump to this process's programs. The host stack comes first: for a
// moment two programs may judge a packet, but one always does.
func (d *Datapath) swap() error {
	six := d.six.Load()
	if err := d.placeHellosLocked(); err != nil {
		return err
	}
	if err := d.swapInStack(six); err != nil {
		return fmt.Errorf("swap the programs of the host stack: %w", err)
	}
	if err := d.makeTable(); err != nil {
		return err
	}
	d.swapFastPathLocked() // after the table, which makes the kernel load conntrack
	if err := d.swapOnLinks(six); err != nil {
		return fmt.Errorf("swap the programs of links: %w", err)
	}
	d.placed = six
	if err := d.forgetDirectFlows(); err != nil {
		d.cfg.Log.Warn("cannot empty the map flows", "err", err)
	}
	return nil
}

// forgetDirectFlows empties the map that podPath direct has left. No SYN replaces an entry now, so after the next
// change of podPath a translated connection with the same ports would bypass the host's NAT.
func (d *Datapath) forgetDirectFlows() error {
	flows := d.pins.Held("flows")
	if !d.cfg.StackOnly || flows == nil {
		return nil
	}
	var keys []bpf.ProgramFlowKey
	var key bpf.ProgramFlowKey
	all := flows.Iterate()
	for all.Next(&key, new(bpf.ProgramFlow)) {
		keys = append(keys, key)
	}
	err := all.Err()
	for _, key := range keys {
		err = cmp.Or(err, remove(flows, key))
	}
	return err
}

func (d *Datapath) swapInStack(six *load6) error {
	four := &d.objects.ProgramPrograms
	listed := four.Listed
	if six != nil {
		if err := placeHostPrograms(six.maps["host_programs"], &six.programs); err != nil {
			return err
		}
		listed = six.programs.Listed // the resolver has one stub, and only this load judges servers of both families
	}
	if err := placeHostPrograms(d.objects.HostPrograms, four); err != nil {
		return err
	}
	return d.objects.HostPrograms.Put(uint32(bpf.ProgramSlotLISTED), listed)
}

func placeHostPrograms(into *ebpf.Map, p *bpf.ProgramPrograms) error {
	if err := into.Put(judgePlace, p.InStack); err != nil {
		return err
	}
	return placeHooks(into, map[bpf.ProgramSlot]*ebpf.Program{
		bpf.ProgramSlotHOST_EGRESS:  p.HostEgress,
		bpf.ProgramSlotHOST_INGRESS: p.HostIngress,
		bpf.ProgramSlotREASSEMBLED:  p.Reassembled,
		bpf.ProgramSlotREJECTS:      p.Rejects,
	})
}

func (d *Datapath) swapOnLinks(six *load6) error {
	o := &d.objects
	err := o.FamilyPrograms.Put(judgePlace, o.OnLink)
	if err != nil {
		return err
	}
	if six != nil {
		err = o.FamilyPrograms.Put(judgePlace+1, six.programs.OnLink)
	} else {
		err = remove(o.FamilyPrograms, judgePlace+1)
	}
	if err != nil {
		return err
	}
	return placeHooks(o.Programs, map[bpf.ProgramSlot]*ebpf.Program{
		bpf.ProgramSlotFROM_CONTAINER: o.FromContainer,
		bpf.ProgramSlotTO_CONTAINER:   o.ToContainer,
		bpf.ProgramSlotFROM_CHILD:     o.FromChild,
		bpf.ProgramSlotTO_CHILD:       o.ToChild,
		bpf.ProgramSlotFIRST_HOP:      o.FirstHop,
	})
}

// placeHooks begins with the highest number, so a link's hook for packets to the endpoint changes
// before the one for packets from it. The latter relies on the former for its checksum probes (see
// bpf/settle.h), so it must not be the newer of the two.
func placeHooks(into *ebpf.Map, hooks map[bpf.ProgramSlot]*ebpf.Program) error {
	for _, number := range slices.Backward(slices.Sorted(maps.Keys(hooks))) {
		if err := into.Put(uint32(number), hooks[number]); err != nil {
			return fmt.Errorf("%s: %w", traceHooks[number], err)
		}
		hookPlaced.Here()
	}
	return nil
}
