package netlab_test

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func TestNamespaceIsApart(t *testing.T) {
	netlab.Clean(t)
	ns := netlab.New(t)
	ns.Run(t, "ip", "link", "add", "x0", "type", "veth", "peer", "name", "x1")
	if out := netlab.Run(t, "ip", "-br", "link"); strings.Contains(out, "x0") {
		t.Errorf("host shows a link of the namespace:\n%s", out)
	}
	var links string
	ns.Do(t, func() { links, _ = netlab.Try("ip", "-br", "link") })
	if !strings.Contains(links, "x0") {
		t.Errorf("Do did not enter the namespace:\n%s", links)
	}
}

func TestUplinkReachesTheInternet(t *testing.T) {
	netlab.Clean(t)
	netlab.Uplink(t, 1400)
	netlab.MustPing(t, nil, netlab.InternetAddr)
}

func TestEmptyDirectoryLeavesTheMachineAlone(t *testing.T) {
	dir := t.TempDir()
	netlab.Shell(t, `mount -t ramfs machine $0; mkdir $0/mount; mount -t tmpfs below $0/mount; touch $0/file $0/mount/file`, dir)
	defer netlab.Shell(t, `umount -l $0; umount -l $0`, dir)
	machine, err := os.OpenRoot(dir) // stays below a new mount
	netlab.Must(t, err)
	defer machine.Close()

	netlab.Must(t, netlab.EmptyDirectory(dir+"/new/deep", 0o755))
	netlab.Run(t, "ls", dir+"/new/deep", dir+"/file", dir+"/mount/file")
	if _, err := machine.Stat("new"); err == nil {
		t.Error("the machine has a new directory")
	}
}

func TestPrivateHostHasNothingOfTheMachine(t *testing.T) {
	if out := netlab.Run(t, "ip", "-br", "link"); strings.Count(out, "\n") != 0 || !strings.HasPrefix(out, "lo") {
		t.Errorf("a fresh private host has lo alone, got:\n%s", out)
	}
}
