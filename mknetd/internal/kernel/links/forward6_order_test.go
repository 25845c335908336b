package links

import (
	"encoding/json"
	"errors"
	"os"
	"testing"

	"mknet/tests/lab/netlab"
)

func forwardingSysctls(t *testing.T) string {
	return netlab.Run(t, "sh", "-c", "cd /proc/sys/net/ipv6/conf; grep . all/forwarding up6/*forwarding up6/accept_ra")
}

func TestForwardingIsSavedBeforeTheKernelChanges(t *testing.T) {
	defer func(was string) { forceSysctl = was }(forceSysctl)
	netlab.Veth(t, netlab.End{Link: "up6"}, netlab.End{NS: netlab.New(t), Link: "eth0"})
	off := forwardingSysctls(t)
	for _, name := range []string{forceSysctl, "missing"} {
		forceSysctl = name
		f := Forwarding6{Save: func() error { return os.ErrPermission }}
		err := f.Forward(f.NotRouting("up6"))
		if got := forwardingSysctls(t); !errors.Is(err, os.ErrPermission) || got != off {
			t.Errorf("sysctl %s: got %v and\n%swant the error of Save and\n%s", name, err, got, off)
		}
	}
}

func TestInterruptedSwitchOfForwardingIsFinished(t *testing.T) {
	netlab.Veth(t, netlab.End{Link: "up6"}, netlab.End{NS: netlab.New(t), Link: "eth0"})
	var saved [][]byte
	var f Forwarding6
	f.Save = func() error {
		text, err := json.Marshal(f)
		saved = append(saved, text)
		return err
	}
	netlab.Must(t, errors.Join(f.Resume(), f.Forward(nil, true)))
	defer func() { netlab.Must(t, f.Stop()) }()
	want := forwardingSysctls(t)
	for name, finish := range map[string]func() error{
		"the next start":  f.Resume,
		"the next repair": func() error { return f.Forward(nil, true) },
	} {
		// File and link are as they were halfway through the switch.
		netlab.Must(t, json.Unmarshal(saved[0], &f))
		netlab.Run(t, "sysctl", "-qw", "net.ipv6.conf.up6.accept_ra=2", "net.ipv6.conf.up6.forwarding=1")
		netlab.Must(t, finish())
		if got := forwardingSysctls(t); got != want {
			t.Errorf("after %s:\n%swant:\n%s", name, got, want)
		}
	}
}
