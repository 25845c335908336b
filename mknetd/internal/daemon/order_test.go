package daemon

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/restart"
	"mknet/tests/lab/netlab"
)

// The data path drops each new flow of a child that the rules have not marked.
func TestRulesComeBeforeTheDataPath(t *testing.T) {
	cfg := newConfig(t)
	program, err := exec.LookPath("iptables-restore")
	netlab.Must(t, err)
	dir := t.TempDir()
	script := "#!/bin/sh\nnft list tables | grep -cw mknet >>" + dir + "/tables\nexec " + program + ` "$@"`
	netlab.Must(t, os.WriteFile(dir+"/iptables-restore", []byte(script), 0o700))
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	toClose := new(closers)
	defer func() {
		netlab.Must(t, toClose.closeAll())
		netlab.Must(t, Purge(t.Context(), cfg, quiet, true, func(string) {}))
	}()
	d, err := open(t.Context(), cfg, quiet, toClose)
	netlab.Must(t, err)
	netlab.Must(t, d.core.ensureSharedObjects(t.Context()))
	netlab.Contains(t, netlab.Run(t, "nft", "list", "tables"), "mknet")
	if seen := netlab.Run(t, "uniq", dir+"/tables"); seen != "0" {
		t.Errorf("the calls of iptables have seen %q tables of the data path, want 0", seen)
	}
}

// The note belongs to the mknetd that has the socket.
func TestDaemonWithoutTheSocketWritesNoNote(t *testing.T) {
	cfg := newConfig(t)
	netlab.Must(t, restart.Forget())
	first, err := net.Listen("unix", cfg.Socket)
	netlab.Must(t, err)
	defer first.Close()
	netlab.Contains(t, fmt.Sprint(Serve(t.Context(), cfg, config.Source{}, quiet)), cfg.Socket)
	if notes, _ := os.ReadDir(restart.Dir); len(notes) > 0 {
		t.Errorf("it has written %v", notes)
	}
}
