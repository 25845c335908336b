package child

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/internal/linux/hostvsock"
)

func TestNICsOutsideTheArguments(t *testing.T) {
	t.Chdir(t.TempDir())
	for path, text := range map[string]string{
		"0000:03:00.1/class": "0x020000\n",
		"0000:0a:00.0/class": "0x030000\n",
		"0000:0b:00.0/class": "0x0c0600\n",
		"0000:0c:00.0/class": "0x0d4000\n",
		"0000:0d:00.0/class": "0x0c0330\n", // USB
		"0000:0e:00.0/class": "0x010802\n", // NVMe
		"0000:0f:00.0/class": "0x070002\n", // a serial port
		"nic.json":           `{"device-passthrough": [{"id": "a", "sbdf": "03:00.01"}]}`,
		"gpu.json":           `{"device-passthrough": [{"id": "a", "sbdf": "0000:0a:00.0"}]}`,
		"outer.json":         `{"cfg": ["outer.json", "inner.json"]}`,
		"inner.json":         `{"net": [{"tap-fd": 3}]}`,
		"nic.cfg":            "[netdev \"a\"]\n  type = \"user\"\n",
		"vfio.cfg":           "[device]\n  driver = \"vfio-pci\"\n  host = \"03:00.1\"\n",
		"vm.json":            `{"network-interfaces": [{"iface_id": "eth0"}]}`,
	} {
		dir, _, nested := strings.Cut(path, "/")
		if nested {
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for line, want := range map[string]string{
		"kvm -device vfio-pci,host=03:00.1":                                 "0000:03:00.1",
		"boot.sh -device vfio-pci,host=0000:3:00.1":                         "0000:03:00.1",
		"cloud-hypervisor --device path=/sys/bus/pci/devices/0000:03:00.1/": "0000:03:00.1",
		"kvm -readconfig vfio.cfg":                                          "0000:03:00.1",
		"kvm -readconfig nic.cfg":                                           "[netdev",
		"boot.sh --config-file=vm.json":                                     "network-interfaces",
		"kvm -device vfio-pci,host=0b:00.0":                                 "0000:0b:00.0",
		"kvm -device vfio-pci,host=0c:00.0":                                 "0000:0c:00.0",
		"kvm -device vfio-pci,host=0d:00.0":                                 "0000:0d:00.0",
		"kvm -device vfio-pci,host=0e:00.0":                                 "",
		"kvm -device vfio-pci,host=0f:00.0":                                 "0000:0f:00.0",
		"firecracker --config-file nic.json":                                "0000:03:00.1",
		"firecracker --config-file gpu.json":                                "",
		"crosvm run --cfg outer.json":                                       "crosvm's",
		"kvm -device vfio-pci,host=0A:00.0":                                 "",
		"kvm -readconfig missing.cfg":                                       "",
	} {
		err := checkNICs(template{args: strings.Fields(line)}, ".")
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

func TestListenersAreRefused(t *testing.T) {
	for _, c := range []struct {
		name      string
		listeners hostvsock.List
		err       error
		want      string
	}{
		{name: "none"},
		{name: "sshd", listeners: hostvsock.List{{Port: 22, Program: "systemd"}}, want: "port 22 (systemd)"},
		{name: "unknown", err: errors.New("no module"), want: "modprobe vsock_diag"},
	} {
		err := checkListeners(func() (hostvsock.List, error) { return c.listeners, c.err }, "use a VM")
		namesBoth := strings.Contains(fmt.Sprint(err), c.want) && strings.Contains(fmt.Sprint(err), "--share-vsock")
		if (err == nil) != (c.want == "") || (err != nil && !namesBoth) {
			t.Errorf("%s: got %v, want %q and the flag", c.name, err, c.want)
		}
	}
}
