package nlio_test

import (
	"context"
	"slices"
	"testing"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
	"mknet/tests/lab/netlab"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func TestFollowHearsOnlyItsTypes(t *testing.T) {
	netlab.Clean(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var heard []uint16
	groups := nlio.Groups{Numbers: []uint32{unix.RTNLGRP_LINK, unix.RTNLGRP_IPV4_IFADDR}, Types: []uint16{unix.RTM_DELLINK, unix.RTM_NEWADDR}}
	nlio.Follow(ctx, groups, func(r *nlio.Reports) error {
		netlab.Run(t, "sh", "-ec", "ip link add v0 type veth peer name v1; ip addr add 192.0.2.1/32 dev v0; ip link del v0")
		return r.Until(func(kind uint16, _ []byte) bool {
			if heard = append(heard, kind); len(heard) == 3 {
				cancel()
			}
			return false
		})
	}, func(err error) { t.Error(err) })
	if want := []uint16{unix.RTM_NEWADDR, unix.RTM_DELLINK, unix.RTM_DELLINK}; !slices.Equal(heard, want) {
		t.Errorf("heard the types %v, want %v", heard, want)
	}
}

func nested() nlio.Attrs {
	outer := nl.NewRtAttr(7|unix.NLA_F_NESTED, nil)
	outer.AddChild(nlio.Text(1, "odd size"))
	outer.AddRtAttr(2, nl.Uint32Attr(42))
	outer.AddRtAttr(3, nl.BEUint16Attr(53))
	return outer.Serialize()
}

func TestAttrs(t *testing.T) {
	all := nested()
	if a := all.Get(7); a.Get(1).Text() != "odd size" || a.Get(2).Uint32() != 42 || a.Get(3).BigEndian() != 53 || a.Get(4) != nil {
		t.Errorf("wrong values from %x", all)
	}
	if cut := all[:len(all)-1].Get(7); cut != nil {
		t.Errorf("an attribute that is cut short reads as %x", cut)
	}
}

func FuzzAttrs(f *testing.F) {
	f.Add([]byte(nested()))
	f.Fuzz(func(t *testing.T, message []byte) {
		size := 0
		for _, value := range nlio.Behind(message, 0).All() {
			size += unix.SizeofNlAttr + len(value)
		}
		if size > len(message) {
			t.Errorf("%d bytes of attributes in %x", size, message)
		}
	})
}
