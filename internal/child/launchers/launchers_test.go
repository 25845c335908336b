package launchers

import (
	"strings"
	"testing"
)

// command reads arguments that "|" separates. "kerf" stands for `kerf load`.
func command(args string, files ...string) Command {
	words := strings.Split(args, "|")
	if words[0] == "kerf" {
		return KerfLoad(words[1:])
	}
	return Recognize(words, files)
}

// check returns the error, or all warnings.
func check(c Command) string {
	warnings, err := c.Check(strings.Repeat("x", 100))
	switch {
	case err != nil:
		return "error: " + err.Error()
	case len(warnings) > 0:
		return "warning: " + strings.Join(warnings, "; ")
	}
	return ""
}

func verify(t *testing.T, c Command, kind, words string) {
	t.Helper()
	got := check(c)
	if gotKind, _, _ := strings.Cut(got, ":"); gotKind != kind || !strings.Contains(got, words) {
		t.Errorf("%.200q with %.200q: got %q, want %q with %q", c.args, c.files, got, kind, words)
	}
}

func TestNICs(t *testing.T) {
	const nics = `{"network-interfaces": [{"iface_id": "eth0"}]}`
	for _, c := range []struct{ args, file, words string }{
		{"kvm|-nic|none|-net|none", "", ""},
		{"kvm|-m|1G|-nic|user", "", "QEMU's option -nic"},
		{"kvm|--netdev|tap,id=first", "", "--netdev"},
		{"nice|qemu-kvm|-append|x|-nic|user", "", "-nic"},
		{"kvm|-readconfig|F", "[machine]\n[netdev \"a\"]\n", `[netdev "a"]`},
		{"cloud-hypervisor|--net|tap=first", "", "Cloud Hypervisor's option --net"},
		{"taskset|1|/opt/cloud-hypervisor-static|--net=tap=first|--cmdline|x", "", "--net"},
		{"firecracker|--config-file|F", nics, "network-interfaces"},
		{"firecracker|--config-file|F", `{"network-interfaces": []}`, ""},
		{"jailer|--exec-file|firecracker|--|--config-file|F", nics, "network-interfaces"},
		{"boot.sh|F", nics, "network-interfaces"},
		{"boot.sh|--net|none|--vmm|cloud-hypervisor|--net|x", "", ""},
		{"kerf|--virtio=blk,net:eth0", "", "--virtio"},
		{"kerf|--virtio|net", "", "--virtio"},
		{"kerf|--virtio=blk", "", ""},
		{"kerf|--ip=dhcp", "", "--ip"},
		{"kvm|-nic|type=none|-device|virtio-blk-pci|-device|vhost-vsock-pci", "", ""},
		{"kvm|--net|user", "", "--net"},
		{"kvm|-device|virtio-net-pci", "", "-device"},
		{`kvm|-device|{"driver": "pcnet", "netdev": "a"}`, "", "-device"},
		{"kvm|-readconfig|F", "[nic]\r\ntype = \"user\"\r\n", "[nic]"},
		{"cloud-hypervisor|--vdpa|path=/dev/vhost-vdpa-0", "", "--vdpa"},
		{"jailer|--exec-file|firecracker|--netns|/run/netns/a", "", "--netns"},
		{"boot.sh|-netdev|stream,id=a,addr.type=unix,addr.path=passt", "", "-netdev"},
		{"boot.sh|-net|user", "", "-net"},
		{"boot.sh|-nic|none", "", ""},
		{"crosvm|run|--net|tap-name=tap0", "", "--net"},
		{"crosvm|run|--net|host-ip=10.0.0.1,netmask=255.0.0.0", "", "--net"},
		{"crosvm|run|--tap-fd|3", "", "--tap-fd"},
		{"crosvm|run|--vhost-user|net,socket=s", "", "--vhost-user"},
		{"crosvm|run|--vhost-user|socket=s,type=mac80211-hwsim", "", "--vhost-user"},
		{"crosvm|run|--vhost-user-net|s", "", "--vhost-user-net"},
		{"crosvm|run|--vhost-user|block,socket=s|--vhost-user|type=fs,socket=net", "", ""},
		{"crosvm|run|--vfio|/sys/bus/platform/devices/a.ethernet", "", "--vfio"},
		{"crosvm|run|--vfio|/sys/bus/pci/devices/0000:03:00.1,iommu=viommu", "", ""},
		{"crosvm|run|--cfg|F", `{"vhost-user": [{"type": "net", "socket": "s"}]}`, "crosvm's"},
		{"crosvm|run|--cfg|F", `{"net": [{"tap-fd": 3}]}`, "crosvm's"},
		{"crosvm|run|--cfg|F", `{"net": [], "vhost-user": [{"type": "block"}]}`, ""},
		{"crosvm|run|--cfg|F", `{"vhost-user": [{"type": "block"}, {"type": "mac80211-hwsim"}]}`, `"vhost-user"`},
		{"crosvm|run|--cfg|F", `{"vfio": [{"path": "/sys/bus/platform/devices/a.ethernet"}]}`, `"vfio"`},
		{"crosvm|run|--cfg|F", `{"vfio": [{"path": "/sys/bus/pci/devices/0000:03:00.1"}]}`, ""},
		{"crosvm|run|--vhost-user-mac80211-hwsim|s", "", "--vhost-user-mac80211-hwsim"},
		{"firecracker|--config-file|F", `{"device-passthrough": [{"id": "a", "sbdf": "3:0.1"}]}`, "device-passthrough"},
		{"firecracker|--config-file|F", `{"device-passthrough": [{"id": "a", "sbdf": "03:00.1"}]}`, ""},
		{"firecracker|--config-file|F", `{"vhost-user-devices": [{"device_type": 1}]}`, "vhost-user-devices"},
		{"firecracker|--config-file|F", `{"vhost-user-devices": [{"device_type": 26}]}`, ""},
		{"cloud-hypervisor|--generic-vhost-user|socket=s,device_type=1,queue_sizes=[8,8]", "", "--generic-vhost-user"},
		{`cloud-hypervisor|--generic-vhost-user|device_type="net",socket=s`, "", "--generic-vhost-user"},
		{"cloud-hypervisor|--generic-vhost-user|virtio_id=1,socket=s", "", "--generic-vhost-user"},
		{"cloud-hypervisor|--generic-vhost-user|socket=s,device_type=$TYPE", "", "--generic-vhost-user"},
		{"cloud-hypervisor|--generic-vhost-user|device_type=fs,socket=s|device_type=1,socket=t", "", "--generic-vhost-user"},
		{"cloud-hypervisor|--generic-vhost-user|device_type=26,socket=s|virtio_id=19,socket=t|--cpus|boot=1", "", ""},
		{"cloud-hypervisor|--user-device|socket=s", "", "--user-device"},
		{"cloud-hypervisor|--device|path=/sys/bus/pci/devices/0000:03:00.1|path=/sys/bus/mdev/devices/a", "", "--device"},
		{"cloud-hypervisor|--device|id=gpu,path=/sys/bus/pci/devices/0000:03:00.1/", "", ""},
		{"cloud-hypervisor|--platform|iommufd=on|--device|fd=5", "", "--device"},
		{"cloud-hypervisor|--device|path=/sys/bus/pci/devices/0000:03:00.1|id=a,fd=5", "", "--device"},
		{"boot.sh|--device|id=a,fd=5", "", "--device"},
		{"docker|run|--device|/dev/kvm|vmm", "", ""},
		{"kvm|-device|vhost-user-test-device-pci,chardev=a,virtio-id=0x1", "", "-device"},
		{"kvm|-device|vhost-user-device,chardev=a", "", "-device"},
		{`kvm|-device|{"driver": "vhost-user-device-pci", "virtio-id": 1}`, "", "-device"},
		{"kvm|-device|vhost-user-test-device,chardev=a,virtio-id=19|-device|vhost-user-fs-pci,chardev=b", "", ""},
		{`kvm|-device|{"driver":"vfio-user-pci","socket":{"path":"s","type":"unix"}}`, "", "-device"},
		{"kvm|-device|id=a,driver=vfio-pci,fd=3", "", "-device"},
		{"kvm|-device|x-pci-proxy-dev,fd=3", "", "-device"},
		{"kvm|-device|usb-host,hostbus=1,hostaddr=2", "", "-device"},
		{"kvm|-usbdevice|tablet|-device|usb-kbd", "", ""},
		{"kvm|-readconfig|F", "[device \"a\"]\ndriver = \"vhost-user-device\"\nvirtio-id = \"1\"\n", "[device]"},
		{"kvm|-readconfig|F", "[device]\ndriver = \"vhost-user-device\"\nvirtio-id = \"4\"\n", ""},
		{"nsenter|--net=/run/netns/a|unshare|--net|true", "", ""},
		{`sh|-c|exec kvm -nic 'user' -append "$CMDLINE"`, "", "-nic"},
		{`sh|-c|exec kvm -nic "none"; true`, "", ""},
	} {
		got := command(c.args, c.file).NIC()
		if (got == "") != (c.words == "") || !strings.Contains(got, c.words) {
			t.Errorf("%s with %q: got %q, want %q", c.args, c.file, got, c.words)
		}
	}
}

func TestBackground(t *testing.T) {
	for args, kind := range map[string]string{
		"qemu-system-x86_64|-daemonize":                          "error",
		"taskset|1|kvm|-append|x|--daemonize":                    "error",
		"jailer-v1.16.1-x86_64|--daemonize":                      "error",
		"nice|jailer|--exec-file|/bin/firecracker|--new-pid-ns":  "error",
		"boot.sh|-daemonize":                                     "warning",
		"firecracker-start.sh|--config-file|x|--new-pid-ns|--id": "warning",
	} {
		verify(t, command(args), kind, "goes to the background")
	}
}

func TestKernelCommandLine(t *testing.T) {
	const longest = 2047 - 100 - len(" ")
	for _, c := range []struct{ line, kind, words string }{
		{"{cmdline} " + strings.Repeat("y", longest), "", ""},
		{"{cmdline} " + strings.Repeat("y", longest+1), "error", "has 2048 bytes"},
		{"quiet -- sh {cmdline}", "error", "stands behind --"},
		{`a="b -- c" {cmdline}`, "", ""},
		{"{cmdline} --" + strings.Repeat(" w", 32), "", ""},
		{"{cmdline} --" + strings.Repeat(" w", 33), "error", "33 words"},
		{"{cmdline} -- w --" + strings.Repeat(" w", 33), "", ""},
		{`{cmdline} -- sh -c "` + strings.Repeat(" w", 33) + `"`, "", ""},
		{"{cmdline} -- sh -c 'echo one two'", "warning", "has a ' behind --"},
		{`{cmdline} a='b' -- sh -c "echo 'one two'"`, "", ""},
	} {
		config := `{"boot-source": {"boot_args": "` + strings.ReplaceAll(c.line, `"`, `\"`) + `"}}`
		for _, known := range []Command{
			command("kvm|-append|first|-append|" + c.line),
			command("taskset|1|qemu-system-aarch64|--append|" + c.line),
			command("cloud-hypervisor|--cmdline=" + c.line),
			command("firecracker|--config-file|F", config),
			command("jailer|--|--config-file|F", config),
			command("kerf|-vc" + c.line),
			command("kerf|--cmdline|" + c.line),
		} {
			verify(t, known, c.kind, c.words)
		}
		kind := strings.Replace(c.kind, "error", "warning", 1)
		verify(t, command("boot.sh|"+c.line), kind, c.words)
		verify(t, command("boot.sh|F", config), kind, c.words)
	}
	verify(t, command("kvm|-append|quiet{cmdline}"), "error", "part of another word")
	verify(t, command(`kvm|-append|"{cmdline}"`), "error", "part of another word")
	verify(t, command("boot.sh|--words={cmdline}"), "", "")
}

func TestWithVhostMark(t *testing.T) {
	for args, want := range map[string]string{
		"kvm|-device|vhost-vsock-pci,guest-cid=7":           "vhost-vsock-pci,guest-cid=7,vhostfd={vhostfd}",
		"kvm|--device|id=a,driver=vhost-vsock-device":       "id=a,driver=vhost-vsock-device,vhostfd={vhostfd}",
		`kvm|-device|{"driver": "vhost-vsock-pci"}`:         `{"vhostfd":"{vhostfd}","driver": "vhost-vsock-pci"}`,
		"kvm|-device|vhost-vsock-pci,vhostfd=9":             "",
		"kvm|-device|vhost-user-vsock-pci":                  "",
		"sudo|kvm|-append|x|-device|vhost-vsock-pci":        "",
		"boot.sh|-device|vhost-vsock-pci":                   "",
		"kvm|-device|vhost-vsock-pci|-device|vhost-vsock-x": "",
	} {
		got, ok := command(args).WithVhostMark()
		if ok != (want != "") || (ok && got[2] != want) {
			t.Errorf("%s: got %q, %v; want the device %q", args, got, ok, want)
		}
	}
}

func TestJail(t *testing.T) {
	const args = "nice|jailer|--id|web-1|--exec-file|/bin/fc|--uid|5|--gid|6|--|--id|other"
	got, err := command(args).Jail()
	if want := (Jail{Base: "/srv/jailer", ExecFile: "/bin/fc", ID: "web-1", UID: 5, GID: 6}); err != nil || *got != want {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, c := range []struct{ old, wrong, words string }{
		{"web-1", "../web", "letters, digits and hyphens"},
		{"|5|", "|nobody|", "must be numbers"},
		{"--gid|6|", "", "needs --gid"},
	} {
		_, err := command(strings.Replace(args, c.old, c.wrong, 1)).Jail()
		if err == nil || !strings.Contains(err.Error(), c.words) {
			t.Errorf("with %q: got %v, want %q", c.wrong, err, c.words)
		}
	}
}

func TestWithKerfCmdline(t *testing.T) {
	for given, want := range map[string]string{
		"-k|vmlinuz":                  "--cmdline={cmdline}|-k|vmlinuz",
		"--console=mktty0":            "--cmdline={cmdline}|--console=mktty0",
		"--cmdline|quiet":             "--cmdline|{cmdline} quiet",
		"--cmdline=quiet -- sh":       "--cmdline={cmdline} quiet -- sh",
		"-cquiet":                     "-c{cmdline} quiet",
		"-c|first|-c|last":            "-c|first|-c|{cmdline} last",
		"-vc|quiet":                   "-vc|{cmdline} quiet",
		"-vcquiet":                    "-vc{cmdline} quiet",
		"--cmdline=quiet {cmdline} x": "--cmdline=quiet {cmdline} x",
	} {
		if got := strings.Join(WithKerfCmdline(strings.Split(given, "|")), "|"); got != want {
			t.Errorf("%s gives %s, want %s", given, got, want)
		}
	}
}

func TestHasKerfConsole(t *testing.T) {
	for given, want := range map[string]bool{
		"-k|vmlinuz":                  false,
		"--console|ttynull":           true,
		"--console=ttyS0":             true,
		"-c|quiet console=ttyS0":      true,
		"-cconsole=ttyS0":             true,
		"-c|netconsole=@/,@10.0.0.2/": false,
		"-c|quiet -- env console=1":   false,
		`-c|note="a console=b"`:       false,
		"-c|console=ttyS0|-c|quiet":   false,
	} {
		if got := HasKerfConsole(strings.Split(given, "|")); got != want {
			t.Errorf("%s gives %t, want %t", given, got, want)
		}
	}
}
