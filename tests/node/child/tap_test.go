package child

import (
	"encoding/json"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// tapLauncher returns the arguments for a child on {tap}. The bash script runs first, as a part of the launcher.
func (v *vm) tapLauncher(script, command string) []string {
	self, err := os.Executable()
	netlab.Must(v.t, err)
	args := []string{"--", "bash", "-c", script + "\n" + `exec "$@"`, "-", self, tapVMMFlag, "{tap}", "quiet {cmdline}"}
	if command != "" {
		args = append(args, "sh", "-c", command)
	}
	return args
}

// bootOnTAP is boot for a child with a NIC.
func (v *vm) bootOnTAP(command string, flags ...string) *vm {
	return v.start(slices.Concat(flags, []string{"--agent", v.agentURL()}, v.tapLauncher("", command))...)
}

// outcome returns the parts of a report that must not depend on the child's link.
func (v *vm) outcome() string {
	var report struct {
		Status int
		Allow  []string
		Usage  struct{ SentBytes, ReceivedBytes uint64 }
	}
	netlab.Must(v.t, json.Unmarshal([]byte(v.read("report.json")), &report))
	if report.Usage.SentBytes < 1000 || report.Usage.ReceivedBytes < 1000 {
		v.t.Errorf("two TLS connections have the usage %+v", report.Usage)
	}
	report.Usage.SentBytes = 0
	report.Usage.ReceivedBytes = 0
	text, err := json.Marshal(report)
	netlab.Must(v.t, err)
	return string(text)
}

func TestChildOnATAP(t *testing.T) {
	sites.UseDNS(t)
	c := sites.New(t)
	sites.Serve(t, c.Internet, 443, nil)
	const visits = `curl -4ksS https://a.test; curl -6ksS https://a.test; ip -o link | cut -d: -f2
		curl -ksS https://b.test; curl -4ksS --connect-to ::a.test: https://c.test; exit 7`

	t.Run("the list and the report are those of vsock", func(t *testing.T) {
		var outcomes []string
		for link, boot := range map[string]func(*vm, string, ...string) *vm{"mkn0": (*vm).boot, "eth0": (*vm).bootOnTAP} {
			v := newVM(t, c.Node, "web")
			boot(v, visits, "--allow", "a.test", "--report", v.dir+"/report.json")
			v.ends(7, "is online with the address 172.30.", "--allow b.test,c.test")
			v.leftNothing()
			out := v.read("stdout")
			if strings.Count(out, "site a.test for") != 2 || strings.Count(out, "site ") != 2 {
				t.Errorf("on %s, the server has answered %q, want a.test in both families", link, out)
			}
			if strings.Contains(out, "mkn0") != (link == "mkn0") {
				t.Errorf("a child on %s has these links: %s", link, out)
			}
			outcomes = append(outcomes, v.outcome())
		}
		if outcomes[0] != outcomes[1] {
			t.Errorf("the reports differ: %q", outcomes)
		}
	})
	t.Run("without vsock, the agent works alone", func(t *testing.T) {
		v := newVM(t, c.Node, "alone")
		v.start(append([]string{"--allow", "a.test"}, v.tapLauncher("", visits)...)...)
		v.ends(0, "gets no exit status", "has the address 172.30.", "--allow b.test,c.test")
		v.leftNothing()
		if out := v.read("stdout"); strings.Count(out, "site a.test for") != 2 {
			t.Errorf("the server has answered %q, want a.test in both families", out)
		}
		v = newVM(t, c.Node, "alone")
		v.start(v.tapLauncher("", "echo runs; sleep 600")...).await("stdout", "runs", 1)
		v.Signal(syscall.SIGTERM)
		v.ends(143)
		v.leftNothing()
	})
	t.Run("a job, its ports and a gentle stop", func(t *testing.T) {
		netlab.ServeTCP(t, nil, "127.0.0.1:5432")
		v := newVM(t, c.Node, "job")
		netlab.Must(t, os.WriteFile(v.dir+"/index.html", []byte("the child's page"), 0o644))
		job := `sh -c 'trap "exit 9" TERM; busybox httpd -p 127.0.0.1:80 -h ` + v.dir + `
			busybox nc localhost 5432 </dev/null && echo runs; sleep 600 & wait'`
		v.bootOnTAP("", "--exec", job, "-p", "8080:80", "--allow", "localhost:5432").await("stdout", "runs", 1)
		netlab.Contains(t, netlab.Run(t, "curl", "-sS", "--noproxy", "*", "127.0.0.1:8080"), "the child's page")
		c.DoctorSilent(t)
		v.Signal(syscall.SIGTERM)
		v.ends(9)
		v.leftNothing()
	})
	t.Run("the ports of a command, and a DEL", func(t *testing.T) {
		v := newVM(t, c.Node, "deleted")
		netlab.Must(t, os.WriteFile(v.dir+"/index.html", []byte("the child's page"), 0o644))
		v.bootOnTAP(`busybox httpd -p 80 -h "$VM"; echo runs; sleep 600`, "-p", "8080:80").await("stdout", "runs", 1)
		netlab.Contains(t, netlab.Run(t, "curl", "-sS", "--noproxy", "*", "127.0.0.1:8080"), "the child's page")
		_, err := c.Client(t).DeleteEndpoint(t.Context(), v.endpoint().Generation)
		netlab.Must(t, err)
		v.ends(125, "lost its endpoint to a DEL")
		v.leftNothing()
	})
	t.Run("launcher and child reach neither each other nor more", func(t *testing.T) {
		dials := node.NewLauncherProbe(t, c.Node)
		v := newVM(t, c.Node, "open")
		var datagrams net.PacketConn
		c.Internet.Do(t, func() {
			var err error
			datagrams, err = net.ListenPacket("udp4", netlab.At(netlab.InternetAddr, 4445))
			netlab.Must(t, err)
		})
		defer datagrams.Close()
		monitor := `busybox httpd -p 4444 -h "$VM"; ip -o link show lo >"$VM/loopback"
			for own in $(ip -4 -br address | grep -o '[0-9.]*/30' | cut -d/ -f1); do
				echo $own | socat -u - UDP:` + datagrams.LocalAddr().String() + `,bind=$own && echo sent >>"$VM/sent"
			done
			`
		v.env = append(v.env, "DIALS="+dials.Script) // a dropped packet gets no refusal, so each dial needs a timeout
		launcher := v.tapLauncher(monitor+`while read -r dial; do timeout 1 bash -c "$dial"; done <<<"$DIALS"`, "")
		job := `sh -c 'curl -ksS https://b.test && ! curl -s -m 1 $MKNET_GATEWAY:4444'`
		flags := []string{"-f", netlab.WriteFile(t, "egress: [{protocol: all}]"), "--agent", v.agentURL(), "--exec", job}
		v.start(append(flags, launcher...)...).ends(0)
		dials.Want(t, false)
		netlab.Contains(t, v.read("loopback"), "state DOWN")
		netlab.Contains(t, v.read("sent"), "sent\nsent\n")
		netlab.Must(t, datagrams.SetDeadline(time.Now().Add(100*time.Millisecond)))
		if _, from, err := datagrams.ReadFrom(make([]byte, 100)); err == nil {
			t.Errorf("a datagram of the launcher has arrived from %s", from)
		}
	})
	t.Run("a killed supervisor", func(t *testing.T) {
		v := newVM(t, c.Node, "killed").bootOnTAP("sleep 600")
		ep := v.awaitOnline()
		netlab.Must(t, syscall.Kill(supervisor(t, v), syscall.SIGKILL))
		v.ends(125)
		c.WaitGone(t, ep)
	})
	t.Run("bad input", func(t *testing.T) {
		v := newVM(t, c.Node, "bad")
		v.start(append([]string{"--exec", "true"}, v.tapLauncher("", "")...)...).ends(125, "no vsock address")
		newVM(t, c.Node, "bad").bootOnTAP("", "--share-network").ends(125, "leave out --share-network")
		v = newVM(t, c.Node, "bad")
		v.start("--", v.standIn("kvm"), "-nic", "tap,ifname={tap}", "-nic", "user").ends(125, "second network")
		v = newVM(t, c.Node, "bad")
		v.start("--", v.standIn("kvm"), "-nic", "tap,ifname={tap}", "-device", "vhost-vsock-pci,guest-cid=7",
			"-append", "{cmdline}").ends(125, "no vsock address")
		v.leftNothing()
	})
}
