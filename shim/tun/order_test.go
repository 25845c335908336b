package tun

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestMarkComesBeforePersistence(t *testing.T) {
	ns := netlab.New(t)
	var atMark string
	mark := func() (err error) {
		atMark, err = ns.Try("ip", "-d", "link", "show", "eth0")
		return err
	}
	netlab.Must(t, within(t, ns, func() error { return Create("eth0", mark) }))
	if !strings.Contains(atMark, "persist off") {
		t.Errorf("a kill would leave the TUN without its mark:\n%s", atMark)
	}
}
