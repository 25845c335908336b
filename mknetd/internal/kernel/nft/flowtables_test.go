package nft

import (
	"testing"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// `make kernels` tests a real flowtable, but its kernels have no wildcards.
func TestFlowtableWithAWildcard(t *testing.T) {
	hook := nl.NewRtAttr(unix.NLA_F_NESTED|nftables.NFTA_FLOWTABLE_HOOK, nil)
	devices := hook.AddRtAttr(nftables.NFTA_FLOWTABLE_DEVS, nil)
	devices.AddChild(nlio.Text(nftables.NFTA_DEVICE_NAME, "eth1"))
	devices.AddChild(nlio.Text(devicePrefix, "mk"))
	f := readFlowtable("inet", hook.Serialize())
	for link, want := range map[string]bool{"eth1": true, "eth10": false, "mkv0123": true, "m": false} {
		if f.Has(link) != want {
			t.Errorf("%+v has %s: want %t", f, link, want)
		}
	}
}
