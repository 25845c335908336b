package links

import (
	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
)

// jumps is the data path's map of programs. It outlives mknetd, and so do the filters.
type jumps struct {
	programs *ebpf.Map
	id       ebpf.MapID
}

// JumpInto adds the filters of the first hop to the objects of all children. Keep the map open
// while you use the Host.
func (h *Host) JumpInto(programs *ebpf.Map, id ebpf.MapID) { h.jumps.Store(&jumps{programs, id}) }

// jumpToFirstHop returns a stub that tells the program first_hop about its link, see
// datapath/bpf/first_hop.h.
func (o *Object) jumpToFirstHop(uplink int) (body asm.Instructions) {
	const cbAt, next = 48, -1 // in struct __sk_buff; TC_ACT_UNSPEC
	var towardsChild, ethernet int32
	if o.Value == toChild {
		towardsChild = 1
	}
	if o.ep.Mode.Wiring() != endpoint.ByTUN {
		ethernet = 14
	}
	for i, value := range []int32{
		bpf.ProgramHopHOP_ADDRESS: int32(bpf.Address(o.ep.Address)), bpf.ProgramHopHOP_UPLINK: int32(uplink),
		bpf.ProgramHopHOP_TO_CHILD: towardsChild, bpf.ProgramHopHOP_ETHERNET: ethernet,
	} {
		body = append(body, asm.Mov.Imm32(asm.R2, value), asm.StoreMem(asm.R1, int16(cbAt+4*i), asm.R2, asm.Word))
	}
	// The slot passes through cb, so that the verifier does not know it. The kernel keeps all programs
	// with a known slot in one list, and walks it at each load (prog_array_map_poke_track).
	const spareAt = cbAt + 4*4
	return append(body,
		asm.Mov.Imm32(asm.R3, int32(bpf.ProgramSlotFIRST_HOP)), asm.StoreMem(asm.R1, spareAt, asm.R3, asm.Word), asm.LoadMem(asm.R3, asm.R1, spareAt, asm.Word),
		asm.LoadMapPtr(asm.R2, o.host.jumps.Load().programs.FD()), asm.FnTailCall.Call(), asm.Mov.Imm(asm.R0, next))
}
