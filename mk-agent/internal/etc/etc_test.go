package etc

import (
	"log/slog"
	"os"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

func server(address string) endpoint.DNS { return endpoint.DNS{Nameservers: []string{address}} }

func TestNewServersReachAReadOnlyDirectory(t *testing.T) {
	suite.Root(t)
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	for _, prepare := range []string{"true", "touch resolv.conf", "ln -s /none/x resolv.conf"} {
		dir := t.TempDir()
		path := dir + "/resolv.conf"
		netlab.Run(t, "sh", "-ec", `mount -n -t tmpfs etc "$0"; cd "$0"; `+prepare+`; mount -n -o remount,ro "$0"`, dir)
		t.Cleanup(func() { netlab.Run(t, "sh", "-c", `while umount -nl "$0" 2>&-; do :; done`, dir) })

		New(path, false, log).SetDNS(server("192.0.2.1"))
		if text, _ := os.ReadFile(path); len(text) > 0 {
			t.Errorf("%s: an ordinary process has mounted over the file", prepare)
		}
		files := New(path, true, log)
		for _, address := range []string{"192.0.2.2", "192.0.2.3"} {
			files.SetDNS(server(address))
			netlab.Contains(t, netlab.Run(t, "cat", path), "nameserver "+address)
		}
	}
}

// A VPN in the child writes its own servers, and Docker changes the mounts all the time.
func TestRefreshKeepsAnEditedFile(t *testing.T) {
	path := t.TempDir() + "/resolv.conf"
	files := New(path, false, slog.New(slog.DiscardHandler))
	files.SetDNS(server("192.0.2.1"))
	netlab.Must(t, os.WriteFile(path, []byte("nameserver 10.8.0.1\n"), 0o644))
	files.Refresh()
	netlab.Contains(t, netlab.Run(t, "cat", path), "10.8.0.1")

	netlab.Must(t, os.Remove(path)) // as if a late mount hid it
	files.Refresh()
	netlab.Contains(t, netlab.Run(t, "cat", path), "192.0.2.1")
}

func TestRefreshRepeatsAFailedWrite(t *testing.T) {
	suite.Root(t)
	dir := t.TempDir()
	netlab.Run(t, "sh", "-ec", `mount -n -t tmpfs etc "$0"; touch "$0/resolv.conf"; mount -n -o remount,ro "$0"`, dir)
	t.Cleanup(func() { netlab.Run(t, "umount", "-n", dir) })
	files := New(dir+"/resolv.conf", false, slog.New(slog.DiscardHandler))
	files.SetDNS(server("192.0.2.1"))
	netlab.Run(t, "mount", "-n", "-o", "remount,rw", dir)
	files.Refresh()
	netlab.Contains(t, netlab.Run(t, "cat", dir+"/resolv.conf"), "192.0.2.1")
}
