package lifecycle

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// umlInit ignores the MTU of its lease, and then serves what it has downloaded.
const umlInit = `#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
cat >/lease <<'END'
#!/bin/sh
[ $1 = bound ] || exit 0
ip addr add $ip/$mask dev $interface
ip route add default via $router
echo nameserver $dns >/etc/resolv.conf
END
chmod +x /lease
ip link set vec0 up
udhcpc -i vec0 -q -T 1 -t 100 -s /lease
for host in site.test other.test 203.0.113.2; do
	wget -qO /srv/$host http://$host/data && echo $host fetched || echo $host refused
done >/srv/log
exec httpd -f -h /srv
`

// TestUserModeLinux runs a real second kernel on a TAP, with virtio headers, offloads and a MAC
// address of its own choice. Debian has it only for x86.
func TestUserModeLinux(t *testing.T) {
	suite.Root(t)
	if _, err := exec.LookPath("linux.uml"); err != nil {
		netlab.Missing(t, err, "make setup")
	}
	n, dir := node.New(t, "names: {servers: ["+netlab.InternetAddr+"]}"), t.TempDir()
	data := make([]byte, 4<<20)
	_, _ = rand.Read(data)
	netlab.Must(t, os.WriteFile(dir+"/data", data, 0o644))
	netlab.Shell(t, `mkdir $0/root; cd $0/root; mkdir bin dev etc proc srv; `+netlab.CopyBusybox(".")+`; cp $1 init
		find . | busybox cpio -o -H newc >../initrd`, dir, netlab.WriteFile(t, umlInit))

	zone := map[string][]string{"site.test": {"203.0.113.1"}, "other.test": {"203.0.113.2"}}
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 203.0.113.0/24 dev lo")
	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(60, func(name string) []string { return zone[name] }))
	site, err := process.StartReady(dir+"/site.log", exec.Command("nsenter", "--net="+n.Internet.Path(), "busybox", "httpd", "-f", "-h", dir), func() error {
		_, err := netlab.Try("curl", "-fsI", "--noproxy", "*", "http://203.0.113.2/data")
		return err
	})
	netlab.Must(t, err)
	t.Cleanup(site.Kill)
	n.StartNames(t)

	w := n.AddWorkload(t, "tap", "uml", node.WithPolicy(`{"egressDefault":"reject","egress":[{"to":[{"domain":"site.test"}]}],"ingress":[{"protocol":"tcp"}]}`))
	kernel := exec.Command("nsenter", "--net="+w.Sandbox.Path(), "linux.uml", "mem=96M", "initrd="+dir+"/initrd", "uml_dir="+dir, "umid=vm",
		"con=null", "con0=null,fd:1", "vec0:transport=tap,ifname=tap0,mac=52:54:00:12:34:56,depth=128,gro=1")
	kernel.Env = append(os.Environ(), "TMPDIR="+dir) // for its memory; /dev/shm may be missing or small
	vm, err := process.Start(dir+"/console.log", kernel)
	netlab.Must(t, err)
	t.Cleanup(func() {
		_ = syscall.Kill(-vm.Process.Pid, syscall.SIGKILL) // it has made a session, with a process for each of its own
		vm.Kill()
		if t.Failed() {
			t.Log(netlab.Run(t, "tail", "-30", dir+"/console.log"))
		}
	})

	var log string
	netlab.Eventually(t, node.Patience, func() (err error) {
		log, err = netlab.Try("curl", "-fsS", "-m", "2", "--noproxy", "*", "http://"+w.Addr()+"/log")
		return err
	})
	netlab.Contains(t, log, "site.test fetched", "other.test refused", "203.0.113.2 refused")
	netlab.Contains(t, netlab.Shell(t, "curl -fsS --noproxy '*' http://$0/site.test | sha256sum", w.Addr()), fmt.Sprintf("%x", sha256.Sum256(data)))
	netlab.Eventually(t, node.Patience, func() error {
		flows := n.FlowsOf(t, "uml")
		if !slices.ContainsFunc(flows, func(f api.Flow) bool { return f.Name == "other.test" }) {
			return fmt.Errorf("the denied name is not among %v", flows)
		}
		return nil
	})
	netlab.Must(t, w.CNI(t, n, "CHECK"))
	netlab.Must(t, n.Del(t, w.Endpoint)) // while the kernel has the TAP open
	node.Gone(t, w.Endpoint)
}
