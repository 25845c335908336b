package transport

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDialNamesAPrivateVsock(t *testing.T) {
	ofThisHost := NewNamespacesHideVsock
	t.Cleanup(func() { NewNamespacesHideVsock = ofThisHost })
	for _, c := range []struct {
		name, own, ofNew string
		named            bool
	}{
		{"the kernel's default", "global", "global", false},
		{"systemd 263", "global", "local", true},
		{"a shim beside its child", "local", "local", false},
	} {
		dir := t.TempDir()
		for name, mode := range map[string]string{"ns_mode": c.own, "child_ns_mode": c.ofNew} {
			if err := os.WriteFile(dir+"/"+name, []byte(mode+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		NewNamespacesHideVsock = func() bool { return hidesVsock(dir) }
		text := dialError(t.Context(), parse(t, "vsock://7:1023"), unix.ENODEV).Error()
		if strings.Contains(text, "child_ns_mode") != c.named {
			t.Errorf("%s: the error is %q", c.name, text)
		}
	}
}
