package child

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// playFirecracker reads Firecracker's configuration file, and serves its hybrid vsock. Like the real
// one, it refuses a socket file that exists, and leaves its own behind.
func playFirecracker(path string) {
	check := func(err error) {
		if err != nil {
			log.Fatal("firecracker: ", err)
		}
	}
	var config struct {
		Boot struct {
			Args string `json:"boot_args"`
		} `json:"boot-source"`
		Vsock struct {
			Path string `json:"uds_path"`
		} `json:"vsock"`
	}
	text, err := os.ReadFile(path)
	check(err)
	check(json.Unmarshal(text, &config))
	l, err := net.Listen("unix", config.Vsock.Path)
	check(err)

	agent := os.Getenv("VM") + "/agent.sock"
	go func() {
		for {
			host, err := l.Accept()
			check(err)
			go connectToGuest(host, agent)
		}
	}()
	guest := exec.Command(os.Getenv("VMM"), strings.Replace(config.Boot.Args, "vsock://any:900", "unix://"+agent, 1))
	guest.Stderr = os.Stderr
	check(guest.Run())
	os.Exit(0)
}

func connectToGuest(host net.Conn, agent string) {
	defer host.Close()
	fromHost := bufio.NewReader(host)
	if line, _ := fromHost.ReadString('\n'); line != "CONNECT 900\n" {
		return
	}
	guest, err := net.Dial("unix", agent)
	if err != nil {
		return
	}
	fmt.Fprint(host, "OK 1073741824\n")
	go func() {
		_, _ = io.Copy(guest, fromHost)
		guest.Close()
	}()
	_, _ = io.Copy(host, guest)
}

func testHybridVsockWithAConfigurationFile(t *testing.T, n *node.Node) {
	v := newVM(t, n, "fire")
	socket := v.dir + "/v.sock"
	config := fmt.Sprintf(`{"boot-source": {"boot_args": "reboot=k {cmdline}"}, "vsock": {"uds_path": %q}}`, socket)
	path := netlab.WriteFile(t, config)
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket, Net: "unix"})
	netlab.Must(t, err)
	stale.SetUnlinkOnClose(false)
	stale.Close()

	self, err := os.Executable()
	netlab.Must(t, err)
	v.start("--agent", "hvsock://"+socket+":900", "--", self, "--config-file", "{file:"+path+"}")
	ep := v.awaitOnline()
	v.awaitPing(ep)
	netlab.Must(t, os.WriteFile(v.dir+"/reboot", nil, 0o600))
	netlab.Must(t, syscall.Kill(v.pid("agent.pid"), syscall.SIGKILL))
	v.await("stderr", "is online", 2)

	// The arguments of the launcher, the shim and both processes of child run have no token.
	parent := supervisor(t, v)
	pids := append(childrenOf(t, parent), fmt.Sprint(parent), fmt.Sprint(v.Cmd.Process.Pid))
	if len(pids) != 4 {
		t.Errorf("child run has the processes %v, want four", pids)
	}
	for _, pid := range pids {
		args, err := os.ReadFile("/proc/" + pid + "/cmdline")
		if err != nil || strings.Contains(string(args), "mknet.token") {
			t.Errorf("ps shows %q (%v)", args, err)
		}
	}

	v.Signal(syscall.SIGTERM)
	v.ends(143)
	if _, err := os.Stat(socket); err == nil {
		t.Error("the VMM's socket is left")
	}
	if text, _ := os.ReadFile(path); string(text) != config {
		t.Errorf("the user's file has changed: %s", text)
	}
}

func childrenOf(t *testing.T, pid int) []string {
	return strings.Fields(netlab.Run(t, "ps", "-o", "pid=", "--ppid", fmt.Sprint(pid)))
}
