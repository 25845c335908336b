package link

import (
	"encoding/binary"
	"testing"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"
)

func TestOnlyOurEventsWakeTheAgent(t *testing.T) {
	const ours = 7
	vm, err := bpf.NewVM(eventFilter(ours))
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name   string
		kind   uint16
		prefix uint8
		index  uint32
		want   bool
	}{
		{"our link", unix.RTM_NEWLINK, 0, ours, true},
		{"our address", unix.RTM_DELADDR, 30, ours, true},
		{"a default route goes", unix.RTM_DELROUTE, 0, 0, true},
		{"a default route comes", unix.RTM_NEWROUTE, 0, 0, true},
		{"a container's link", unix.RTM_NEWLINK, 0, ours + 1, false},
		{"a bridge's address", unix.RTM_NEWADDR, 16, ours << 8, false},
		{"a specific route", unix.RTM_NEWROUTE, 24, ours, false},
	} {
		message := make([]byte, 32)
		binary.NativeEndian.PutUint16(message[4:], tt.kind)
		message[17] = tt.prefix
		binary.NativeEndian.PutUint32(message[20:], tt.index)
		if kept, err := vm.Run(message); err != nil || (kept != 0) != tt.want {
			t.Errorf("%s: keeps %d bytes, %v; want it kept: %t", tt.name, kept, err, tt.want)
		}
	}
}
