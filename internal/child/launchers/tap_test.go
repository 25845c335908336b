package launchers

import (
	"strings"
	"testing"
)

func TestOnlyTheNICOnTheTAPPasses(t *testing.T) {
	const own = "kvm|-netdev|tap,id=n,ifname={tap}|-device|virtio-net-pci,netdev=n"
	for _, c := range []struct{ args, file, refused string }{
		{own, "", ""},
		{"kvm|-nic|tap,ifname={tap},model=virtio", "", ""},
		{`sh|-c|exec kvm -netdev tap,ifname={tap},id=a -device e1000,netdev=a`, "", ""},
		{own + "|-nic|user", "", "-nic"},
		{own + "|-netdev|tap,id=m,ifname=tap9|-device|e1000,netdev=m", "", "-netdev"},
		{own + "|-device|virtio-net-pci,netdev=hidden", "", "-device"},
		{own + ",netdev=hidden", "", "-device"},
		{own + "|-device|usb-host,hostbus=1", "", "-device"},
		{"kvm|-netdev|user,id=n,ifname={tap}", "", "-netdev"},
		{"kvm|-netdev|tap,id=n,ifname={tap}x", "", "-netdev"},
		{"kvm|-netdev|tap,id=n,ifname={tap},ifname=eth0", "", "-netdev"},
		{"kvm|-netdev|tap,id=n,ifname={tap},type=stream,addr.path=s", "", "-netdev"},
		{"kvm|-netdev|stream,id={tap},addr.type=unix,addr.path=s", "", "-netdev"},
		{"cloud-hypervisor|--net|tap={tap},mac=06:00:00:00:00:02", "", ""},
		{"cloud-hypervisor|--net|tap={tap}|mac=06:00:00:00:00:03", "", "--net"},
		{"cloud-hypervisor|--net|tap={tap},vhost_user=true,socket=s", "", "--net"},
		{"crosvm|run|--net|tap-name={tap}", "", ""},
		{"firecracker|--config-file|F", `{"network-interfaces": [{"host_dev_name": "{tap}"}]}`, ""},
		{"firecracker|--config-file|F", `{"network-interfaces": [{"host_dev_name": "{tap}"}, {}]}`, "network-interfaces"},
	} {
		got := command(c.args, c.file).NIC()
		if (got == "") != (c.refused == "") || !strings.Contains(got, c.refused) {
			t.Errorf("%s with %q: got %q, want %q", c.args, c.file, got, c.refused)
		}
	}
}

func TestQEMURunsNoScriptUnasked(t *testing.T) {
	for given, want := range map[string]string{
		"kvm|-netdev|tap,id=n,ifname={tap}":           "kvm|-netdev|tap,id=n,ifname={tap},script=no,downscript=no",
		"kvm|-netdev|tap,id=n,ifname={tap},script=up": "kvm|-netdev|tap,id=n,ifname={tap},script=up,downscript=no",
		"kvm|-append|ifname={tap}":                    "kvm|-append|ifname={tap}",
	} {
		if got := strings.Join(command(given).WithoutTapScripts(), "|"); got != want {
			t.Errorf("%s gives %s, want %s", given, got, want)
		}
	}
}
