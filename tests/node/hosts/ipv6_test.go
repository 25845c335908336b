package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// watchIP6Tables returns a function that lists the calls of ip6tables since its last use.
func watchIP6Tables(t *testing.T) (calls func() string) {
	dir := t.TempDir()
	for _, flavour := range []string{"", "-nft", "-legacy"} {
		for _, job := range []string{"", "-save", "-restore"} {
			name := "ip6tables" + flavour + job
			path, err := exec.LookPath(name)
			netlab.Must(t, err)
			netlab.Must(t, os.WriteFile(dir+"/"+name, fmt.Appendf(nil, "#!/bin/sh\necho %s \"$@\" >>%s/calls\nexec %s \"$@\"\n", name, dir, path), 0o700))
		}
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	return func() string { return netlab.Shell(t, `touch "$0"; cat "$0"; rm "$0"`, dir+"/calls") }
}

func TestIPv6ComesAndGoes(t *testing.T) {
	suite.Root(t)
	calls := watchIP6Tables(t)
	n := node.Prepare(t, node.PodPool)
	only4, err := os.ReadFile(n.Config)
	netlab.Must(t, err)
	restartWith := func(config string) {
		n.Stop(t)
		netlab.Must(t, os.WriteFile(n.Config, []byte(config), 0o600))
		n.Start(t)
	}
	disable := func(value string) { netlab.Run(t, "sysctl", "net.ipv6.conf.all.disable_ipv6="+value) }
	// These are all of mknet's objects for IPv6 that belong to no endpoint.
	shared := func() string {
		return netlab.Shell(t, `nft list ruleset ip6 | grep -i mknet || true; ip -6 rule; ip -6 route show table all root fd00::/16
			cd /proc/sys/net/ipv6/conf; grep -s . all/forwarding up0/*forwarding up0/accept_ra`)
	}
	before := shared()
	disable("1")
	t.Cleanup(func() { disable("0") })
	n.Start(t)
	var old []*node.Workload
	for _, kind := range []string{"veth", "tap", "multikernel"} {
		old = append(old, n.BootWorkload(t, kind, "old-"+kind, nil))
	}
	n.ApplyPolicy(t, node.Document("SecurityGroup", "g", "{egress: [{protocol: icmp}]}")+node.Document("Attachment", "g", `{securityGroupRefs: [{name: g}], endpoints: [{name: "*"}]}`))
	ipv4Works := func() {
		t.Helper()
		for _, w := range old {
			netlab.MustPing(t, w.Namespace, netlab.InternetAddr)
			netlab.Must(t, w.CNI(t, n, "CHECK"))
		}
	}
	wantNoIPv6 := func() {
		t.Helper()
		ipv4Works()
		netlab.Must(t, n.Del(t, n.AddPod(t, "brief", netlab.New(t))))
		n.Command("trace", "old-veth", netlab.InternetAddr)
		n.DoctorSilent(t)
		if got := calls(); got != "" {
			t.Errorf("with IPv6 off, mknetd has called:\n%s", got)
		}
		if now := shared(); now != before {
			t.Errorf("with IPv6 off, the host has:\n%s\nwant:\n%s", now, before)
		}
	}
	wantNoIPv6()

	both := strings.Replace(string(only4), node.PodPool, node.DualPodPool+"\n"+node.ChildPool6, 1)
	disable("0")
	netlab.Must(t, os.WriteFile(n.Config, []byte(both), 0o600))
	netlab.Contains(t, strings.Join(n.Doctor(t, "ipv6"), ""), "mknetd was started without it", "restart")
	disable("1")
	restartWith(both)
	ipv4Works()
	pod := netlab.New(t)
	_, err = n.CNI(t, node.Call{Verb: "ADD", ContainerID: "dual", Netns: pod.Path(), IfName: "eth0", Config: node.Keys{"mode": "veth"}})
	netlab.Contains(t, fmt.Sprint(err), "net.ipv6.conf.all.disable_ipv6")
	n.DoctorNames(t, "disable_ipv6")
	disable("0") // the error's advice needs no restart
	n.AddUplink6(t)
	dual := n.AddPod(t, "dual", pod)
	netlab.MustPing(t, pod, netlab.InternetAddr6)
	n.AwaitRepair(t)
	n.DoctorSilent(t)

	restartWith(string(only4)) // the running pod still needs IPv6
	netlab.MustPing(t, pod, netlab.InternetAddr6)
	netlab.Must(t, n.Del(t, dual))
	restartWith(string(only4))
	netlab.Contains(t, calls(), "restore")
	restartWith(string(only4))
	wantNoIPv6()
}
