package child

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// TestKerfByHand pins the traits of kerf on which the other tests rest. With MKNET_KERF, the real kerf must have
// them too. Each row works on the host that the rows before it have left.
func TestKerfByHand(t *testing.T) {
	const (
		create = "kerf create --cpus=5 --memory=64MB "
		load   = "kerf load web -k vmlinuz -i any.cpio "
		record = "stat -c %a " + kerf.RecordsDir + "/1.json"
		all    = "567"
	)
	rows := []struct {
		releases, script string
		status           int
		want             string // a pattern; CONSOLE stands for the release's
	}{
		{all, "kerf --version", 0, `^kerf, version 0\.\d\.0\n$`},
		{"5", "kerf load --help", 0, `(?s)\nOptions:\n  -k, --kernel TEXT .*\n  --console TEXT .*\[default: CONSOLE\]`},
		{"5", "kerf start --help", 0, `\n  --console  `},
		{"67", "kerf start --help", 0, `(?s)\nOptions:\n.*\n  --console TEXT .*\[default: CONSOLE\].*\n  --lockdown \[\S+\]\n`},
		{"67", "kerf create --help", 0, `\n  --static  `},
		{"67", load + "--console=ttyS0", 2, "No such option: --console"},
		{all, "kerf load other -k vmlinuz", 1, "Instance 'other' not found"},
		{all, "kerf load web -k missing", 3, "missing' does not exist"},
		{all, "kerf kill web", 1, "Error"},
		{all, load + "-c 'quiet -- init'; " + record, 0, "644"},
		{"5", "kerf show web", 0, `\n    Cmdline +"?quiet -- init console=CONSOLE"?\n`},
		{"67", "kerf show web", 0, `\n    Cmdline         quiet -- init\n`},
		{"56", load, 1, `(?s)\[Errno 16\].*already has a kernel`},
		{"7", load, 1, "^Error: Instance 'web' already has a kernel"},
		{all, "kerf delete web", 1, "Cannot delete"},
		{all, "kerf kill --force web; kerf unload web; ! " + record, 0, "No such file"},
		{
			all, load + "--rootfs-dir=images --entrypoint=/app; kerf show web; kerf unload web", 0,
			`Cmdline +"?rootfstype=daxfs rootflags=phys=\w+,size=\d+ init=/.kerf-init kerf.entrypoint=/app`,
		},
		{
			"67", load + "-c '-- init'; umask 077; kerf start web -v --append=a --ip=dhcp --lockdown=integrity; " + record, 0,
			`(?s)Command line: -- init a ip=dhcp console=CONSOLE lockdown=integrity\n.*600`,
		},
		{"67", "cat " + kerf.RecordsDir + "/1.json", 0, `(?s)"last_run".*"cmdline": ?"-- init a `},
		{"67", "kerf kill --force web; kerf unload web", 0, "unloaded"},
		{"5", create + "fixed --static", 2, "No such option: --static"},
		{"56", create + "nic --virtio=net", 2, "No such option: --virtio"},
		{"7", create + "nic --virtio=net:eth0", 2, "--virtio"},
		{"7", create + "a-long-name --virtio=blk,net; ip -br link", 0, `\nmk-a-long-na-1@\S+ +DOWN`},
		{
			"7", create + "routed --virtio=net:198.51.100.50; ip route; sysctl net.ipv4.conf.mk-routed-0.proxy_arp", 0,
			`(?s)198.51.100.50 dev mk-routed-0.*proxy_arp = 1`,
		},
		{"7", "kerf delete routed; ip link show mk-routed-0", 1, "does not exist"},
		{"7", "modprobe -r mk_vnet; " + create + "late --virtio=net:198.51.100.51", 0, "Note: 198.51.100.51 is not routed"},
		{
			all, "cat /sys/fs/multikernel/overlays/tx_1/status; kerf delete web; ls /sys/fs/multikernel/instances/web", 2,
			"(?s)applied.*No such file",
		},
	}
	n := node.Prepare(t)
	for _, release := range []kerf.Release{kerf.MK5, kerf.MK6, kerf.MK7} {
		t.Run(release.String(), func(t *testing.T) {
			h := kerf.New(t, n, release)
			h.Create(t, "web")
			for _, row := range rows {
				if !slices.Contains([]byte(row.releases), '0'+byte(release)) {
					continue
				}
				cmd := h.Shell("umask 022; " + row.script)
				out, _ := cmd.CombinedOutput() // its status follows
				want := regexp.MustCompile(strings.ReplaceAll(row.want, "CONSOLE", release.Console()))
				if status := cmd.ProcessState.ExitCode(); status != row.status || !want.Match(out) {
					t.Errorf("%s: got the status %d, want %d and %q:\n%s", row.script, status, row.status, want, out)
				}
			}
			_, err := os.Stat("/sys/fs/multikernel/overlays/tx_2/dtbo")
			netlab.Must(t, err)
		})
	}
}
