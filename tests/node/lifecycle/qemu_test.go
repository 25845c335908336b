//go:build twokernel

package lifecycle

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// TestQEMU boots Linux on a TAP. The commands of docs/micro-vms.md save and restore a guest.
func TestQEMU(t *testing.T) {
	const limit = 5 * time.Minute
	n, dir, images := node.New(t, node.PodPool), t.TempDir(), os.Getenv("GUEST")
	data := make([]byte, 2<<20)
	_, _ = rand.Read(data)
	netlab.Must(t, os.WriteFile(dir+"/data", data, 0o644))
	hash := fmt.Sprintf("%x", sha256.Sum256(data))
	in := func(ns *netlab.Namespace, args ...string) *exec.Cmd {
		return exec.Command("nsenter", append([]string{"--net=" + ns.Path()}, args...)...)
	}
	for _, args := range [][]string{
		{"busybox", "httpd", "-f", "-h", dir},
		{"dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--local=/test/", "--host-record=files.test," + netlab.InternetAddr},
	} {
		server, err := process.Start(dir+"/servers.log", in(n.Internet, args...))
		netlab.Must(t, err)
		t.Cleanup(server.Kill)
	}
	open := node.Keys{"podAccess": "allow"}
	pod, w := n.BootWorkload(t, "veth", "pod", open), n.AddWorkload(t, "tap", "w-qemu", open)
	netlab.ServeTCP(t, pod.Namespace, ":80")
	netlab.ServeTCP(t, nil, ":80")
	vm, err := process.StartShell(dir+"/qemu.log", in(w.Sandbox, "qemu-system-x86_64",
		"-accel", "kvm", "-accel", "tcg", "-m", "160", "-nodefaults", "-display", "none", "-no-reboot",
		"-serial", "file:"+dir+"/console.log", "-serial", "stdio", "-kernel", images+"/vmlinuz", "-initrd", images+"/guest.cpio", "-append", "console=ttyS0 quiet panic=-1 no_timer_check",
		"-netdev", "tap,id=net,ifname=tap0,script=no,downscript=no", "-device", "virtio-net-pci,netdev=net,romfile=,mac="+w.Endpoint.Guest.MAC.String()))
	netlab.Must(t, err)
	t.Cleanup(vm.Kill)
	if _, _, err := vm.Answer(limit); err != nil {
		t.Fatalf("the guest does not boot: %v\n%s", err, netlab.Run(t, "cat", dir+"/qemu.log", dir+"/console.log"))
	}
	run := func(line string) string {
		out, _, err := vm.Run(line, limit)
		netlab.Must(t, err)
		return out
	}
	netlab.Contains(t, run("ip address show eth0"), w.Addr()+"/30", "mtu 1400")
	netlab.Contains(t, w.Sandbox.Run(t, "ethtool", "-k", "tap0"), "tx-tcp-segmentation: on")
	netlab.Contains(t, run("wget -qO /srv/data http://files.test/data; sha256sum /srv/data; httpd -p 81 -h /srv"), hash)
	netlab.Contains(t, pod.Run(t, "sh", "-c", "curl -sS --noproxy '*' http://"+w.Addr()+":81/data | sha256sum"), hash)
	netlab.Contains(t, run("nc "+pod.Addr()+" 80"), "hello")
	netlab.Contains(t, run("nc -w 2 "+netlab.HostAddr+" 80"), "timed out")
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", netlab.WriteFile(t, node.OnlyPort80), "--config", n.Config)
	netlab.Contains(t, pod.Run(t, "curl", "-sS", "--noproxy", "*", "http://"+w.Addr()), "hello")
	netlab.Relay(t, func() error { _, err := pod.Try("curl", "-sS", "--noproxy", "*", "http://"+w.Addr()); return err })
	netlab.MustNotConnect(t, pod.Namespace, w.Addr()+":81")
	netlab.Must(t, w.CNI(t, n, "CHECK"))
	netlab.Must(t, n.Del(t, w.Endpoint)) // while QEMU has the TAP open
	node.Gone(t, w.Endpoint)
}
