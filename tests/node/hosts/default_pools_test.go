package hosts

import (
	"fmt"
	"os/exec"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// WSL2 draws a /20 for its uplink from 172.16.0.0/12.
func TestDefaultChildPoolSkipsTheHostsRanges(t *testing.T) {
	n := node.Prepare(t)
	const router = "172.30.0.1"
	netlab.Run(t, "ip", "addr", "add", "172.30.5.9/20", "dev", "up0")
	n.Internet.Run(t, "ip", "addr", "add", router+"/20", "dev", "inet0")
	netlab.Run(t, "ip", "route", "replace", "default", "via", router)
	netlab.Run(t, "ip", "route", "add", "172.30.16.1", "via", router) // only the gateway of the next /30
	n.Start(t)
	ep := n.Add(t, "first", netlab.New(t), "eth0")
	const want = "172.30.16.4/30"
	if got := ep.Subnet.String(); got != want {
		t.Fatalf("the child has %s, want %s", got, want)
	}
	first := n.Boot(t, ep, "boot-1")
	netlab.MustPing(t, first.Namespace, netlab.InternetAddr)

	n.Stop(t)
	n.Start(t)
	second := n.Boot(t, n.Add(t, "second", netlab.New(t), "eth0"), "boot-1")
	for _, ns := range []*netlab.Namespace{nil, first.Namespace, second.Namespace} {
		netlab.MustPing(t, ns, router)
	}
	netlab.MustNotPing(t, n.Internet, ep.Address.String())
	netlab.MustNotConnect(t, first.Namespace, netlab.ServeTCP(t, nil, "172.30.5.9:80"))
	netlab.Contains(t, netlab.Run(t, n.Daemon, "run", "--config", n.Config, "ip", "-4", "addr"), "172.30.16.14/")
	netlab.Run(t, n.Daemon, "ready", "--config", n.Config)
}

// The router of WSL2 can be its DNS server too.
func TestDNSServerInASkippedRange(t *testing.T) {
	n := node.Prepare(t)
	netlab.Run(t, "ip", "addr", "add", "172.30.5.9/20", "dev", "up0")
	n.Internet.Run(t, "ip", "addr", "add", "172.30.0.1/20", "dev", "inet0")
	netlab.Shell(t, "ip route replace default via 172.30.0.1; echo nameserver 172.30.0.1 > /etc/resolv.conf")
	site := func(string) []string { return []string{netlab.InternetAddr} }
	netlab.ServeDNS(t, n.Internet, "172.30.0.1:53", netlab.DNSZone(60, site))
	netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	n.Start(t)
	n.StartNames(t)
	netlab.Run(t, n.Daemon, "run", "--config", n.Config, "--allow", "example.org:80",
		"bash", "-c", ": > /dev/tcp/example.org/80")
}

func TestDefaultChildPoolWithoutAFreePart(t *testing.T) {
	n := node.Prepare(t)
	netlab.Run(t, "ip", "addr", "add", "172.30.5.9/16", "dev", "up0")
	n.Start(t)
	const line = "childPool: 10.64.0.0/16"
	out, _ := exec.Command(n.Daemon, "run", "--config", n.Config, "true").CombinedOutput()
	netlab.Contains(t, string(out), "write `"+line+"`")
	n.Stop(t)
	netlab.Shell(t, "echo "+line+" >> "+n.Config)
	n.Start(t)
	netlab.Run(t, n.Daemon, "run", "--config", n.Config, "true")
}

// Without pools, a job shares the child pool, and CNI calls get the same answers as before.
func TestJobNeedsNoPool(t *testing.T) {
	n := node.New(t)
	listed := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	other := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":81")
	cmd := exec.Command(n.Daemon, "run", "--config", n.Config, "--allow", listed, "bash")
	job, err := process.StartShell(n.Dir+"/job.log", cmd)
	netlab.Must(t, err)
	defer job.Kill()
	wantList := func() {
		for address, want := range map[string]int{listed: 0, other: 1} {
			out, status, err := job.Run("a="+address+"; (: > /dev/tcp/${a/://})", node.Patience)
			if err != nil || status != want {
				t.Fatalf("connect to %s: status %d, %v, want %d\n%s", address, status, err, want, out)
			}
		}
	}
	wantList()
	ofJob := n.List(t)[0]

	n.Stop(t)
	n.Start(t)
	kid := n.Add(t, "kid", netlab.New(t), "eth0")
	if !kid.Mode.HasShim() || kid.Subnet.Overlaps(ofJob.Subnet) {
		t.Errorf("a CNI call gets the mode %s and %s, beside a job with %s", kid.Mode, kid.Subnet, ofJob.Subnet)
	}
	child := n.Boot(t, kid, "boot-1")
	netlab.MustNotPing(t, child.Namespace, ofJob.Address.String())
	netlab.MustNotConnect(t, child.Namespace, netlab.ServeTCP(t, nil, ofJob.Gateway.String()+":80"))
	netlab.MustNotPing(t, n.Internet, ofJob.Address.String())
	pod := node.Call{Verb: "ADD", ContainerID: "pod", Netns: netlab.New(t).Path(), IfName: "eth0"}
	pod.Config = node.Keys{"mode": "veth"}
	_, err = n.CNI(t, pod)
	netlab.Contains(t, fmt.Sprint(err), "no pool for ordinary pods")

	n.Stop(t)
	netlab.Shell(t, "cat ../../../deploy/config.yaml >> "+n.Config) // as an installation adds it
	n.Start(t)
	wantList()
	n.CheckRecords(t)
}
