package names

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestAddressesLacksARevokedName(t *testing.T) {
	l := newLab(t)
	l.set("*.ok.test", "203.0.113.7")
	b := l.box(t)
	b.setList("kept.ok.test", "revoked.ok.test")
	b.resolves("kept.ok.test", "revoked.ok.test")
	b.edit("revoke", "revoked.ok.test")
	shown := l.Command("addresses", b.Name)
	netlab.Contains(t, shown, "kept.ok.test")
	if strings.Contains(shown, "revoked") {
		t.Error(shown)
	}
}
