package launchers

import (
	"strings"
	"testing"
)

func TestHasOnlyVhostPCI(t *testing.T) {
	const usual = "qemu-system-x86_64 -append x -device vhost-user-fs-pci,tag=host -device vhost-vsock-pci"
	for line, want := range map[string]bool{
		usual: true,
		usual + " --device vhost-user-vsock-pci,chardev=v": true,
		usual + " -device virtconsole":                     false,
		usual + " -device vhost-user-fs-device":            false,
		usual + ` -device {"driver":"virtio-serial"}`:      false,
		usual + " -readconfig devices":                     false,
		usual + " -qmp unix:monitor":                       false,
		"wrapper " + usual:                                 false,
		"qemu-system-x86_64":                               false,
		"cloud-hypervisor":                                 false,
		"":                                                 false,
	} {
		if got := Recognize(strings.Fields(line), nil).HasOnlyVhostPCI(); got != want {
			t.Errorf("%q: got %t, want %t", line, got, want)
		}
	}
}
