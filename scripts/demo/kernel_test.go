//go:build twokernel

package main

import (
	"flag"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/real/twokernel"
)

var images = flag.String("images", "twokernel", "folder below bin with the kernel for TestKernel")

// TestKernel sends packets through each part of mknet that depends on the host's kernel.
// `make kernels` runs it for each kernel. The host and the child are virtual machines.
func TestKernel(t *testing.T) {
	bin := filepath.Dir(netlab.Program(t, "mknetd"))
	vm := twokernel.Machine{Images: bin + "/" + *images, OwnClock: true, KVM: netlab.HasKVM()}
	run := func(name string, story func(*demo)) {
		t.Run(name, func(t *testing.T) {
			s := &show{out: t.Output(), brief: true}
			if err := playWith(vm, s, bin, "kernels", story); err != nil || s.failed > 0 {
				t.Errorf("error %v, %d steps failed", err, s.failed)
			}
		})
	}
	run("node", (*demo).mainJob)
	// This takes minutes, and the oldest kernel has the hostile guest instead.
	if !minimal() && filepath.Base(*images) != oldestKernel {
		run("cluster", (*demo).encryptedNodes)
	}
}

// minimal reports whether the kernel is the one without BTF, modules and the options for dual stack.
func minimal() bool { return filepath.Base(*images) == "minimal" }

// mainJob is the demo's story, with a pod, a guest and policies in the middle of it.
func (d *demo) mainJob() {
	host, c := d.primary, d.children[0]
	config := dualStack + "\nneighbourShare: all"
	if minimal() {
		config = "pools: [{name: pods, prefix: 10.88.0.0/16}]"
	}
	d.do(host, "mkdir -p /etc/mknetd && echo '"+config+"' >/etc/mknetd/config.yaml")
	d.chapter("The kernel")
	if minimal() {
		d.step("it has no BTF and no modules", host, "ls /sys/kernel /proc", expect{lacks: []string{"btf", "modules"}})
		d.step("doctor misses nothing", host, kernelCheck, prints("nothing is wrong"))
		d.hostStarts()
		d.childComes()
	} else {
		d.do(host, smallNeighbourTable)
		d.childComesWithoutModules()
		d.uplink6()
	}
	d.step("the kernel takes the eBPF programs", host, "mknetd verifier-check", prints("from_container", "to_clone"))
	d.start(host, "names", "mknetd names")

	d.chapter("A pod, and a guest on a TAP")
	d.do(host, `for mode in veth tap; do
echo '{"cniVersion":"1.0.0","name":"'$mode'","plugins":[{"type":"mk-cni","mode":"'$mode'"}]}' >/etc/cni/net.d/$mode.conflist; done`)
	d.step("ADD of a pod", host, "ip netns add pod && cnitool add veth /run/netns/pod", prints("lxc"))
	d.step("ADD of a guest", host, "ip netns add vm && cnitool add tap /run/netns/vm", prints("tap0"))
	pod := &machine{Shell: host.Shell, name: "pod", enter: "ip netns exec pod"}
	for _, e := range []struct {
		netns string
		*machine
	}{{c.name, c.machine}, {"pod", pod}, {"vm", d.bootGuest("vm")}} {
		d.confine(e.machine, d.endpoint(e.netns).Generation.String())
	}
	if !minimal() {
		d.serverNames(c.machine, d.endpoint(c.name).Generation.String())
	}

	d.chapter("doctor, and DEL of the pod and the guest")
	// The check cni looks for the plugin in the folders of an installation.
	d.do(host, "mkdir -p /opt/cni && ln -s $CNI_PATH /opt/cni/bin")
	d.step("doctor", host, "mknetd doctor", prints("nothing is wrong"))
	d.step("CHECK", host, "cnitool check veth /run/netns/pod && cnitool check tap /run/netns/vm", expect{})
	if !minimal() {
		d.flowtable(d.endpoint("pod").HostLink)
		d.scans(pod, d.endpoint("pod").Generation.String())
	}
	d.do(host, "kill $vmm; wait $vmm; true")
	d.step("DEL", host, "cnitool del veth /run/netns/pod && cnitool del tap /run/netns/vm", expect{})
	d.childGoes()
	if !minimal() {
		d.strictMode()
	}
	if filepath.Base(*images) == oldestKernel {
		d.hostileGuest()
	}

	d.chapter("Nothing is left")
	d.step("no endpoint", host, "mknetd endpoints -o json", expect{has: []string{`"endpoints": []`}, await: true})
	d.step("mknetd and the resolver end", host, "kill $mknetd $names; wait $mknetd && wait $names", expect{})
	d.step("purge", host, "mknetd purge --yes", expect{})
	d.step("nothing is left on the host", host, "ip -o link; ip route; iptables-save; nft list tables; ls /sys/fs/bpf; for n in pod vm "+c.name+"; do ip -n $n -o link; done",
		expect{lacks: []string{"mkv", "mkhost", "lxc", "MK-", "MKNET", "mknet", "eth0", "tap0", "172.30."}})
}

const kernelCheck = "mknetd doctor --check kernel"

// childComesWithoutModules keeps modules from the kernel, which doctor must then name.
func (d *demo) childComesWithoutModules() {
	host := d.primary
	without := func(modules ...string) {
		d.do(host, "mkdir -p /etc/modprobe.d && printf 'install %s false\\n' "+strings.Join(modules, " ")+" >/etc/modprobe.d/test.conf")
	}
	without("nft_redir", "nft_limit", "cls_bpf", "xt_connlimit", "ipt_rpfilter", "veth")
	d.step("doctor names missing options without mknetd", host, kernelCheck, expect{status: 1, lacks: []string{"CONFIG_NFT_CT", "XT_MATCH_DEVGROUP", "eBPF code"}, has: []string{
		"CONFIG_NFT_REDIR", "CONFIG_NFT_LIMIT", "CONFIG_NET_CLS_BPF", "CONFIG_NETFILTER_XT_MATCH_CONNLIMIT", "CONFIG_IP_NF_MATCH_RPFILTER", "CONFIG_VETH",
	}})
	without("nft_redir")
	d.hostStarts()
	d.childComes()
	d.step("doctor names a missing option beside mknetd and an endpoint", host, kernelCheck, expect{status: 1, has: []string{"CONFIG_NFT_REDIR"}, lacks: []string{"CONFIG_VETH"}})
	d.do(host, "rm /etc/modprobe.d/test.conf")
}

// bootGuest plays a guest by a network namespace. socat is its VMM, and copies frames between
// the TAP of the CNI namespace and the guest's NIC.
func (d *demo) bootGuest(netns string) *machine {
	host := d.primary
	guest := &machine{Shell: host.Shell, name: "guest", enter: "ip netns exec guest"}
	const tap = "TUN,tun-type=tap,iff-no-pi,tun-name="
	d.background(host, "vmm", "ip netns exec "+netns+" socat "+tap+"tap0,iff-up "+tap+"nic")
	d.do(host, "ip netns add guest")
	d.await(host, "ip -n "+netns+" link set nic netns guest")
	d.do(host, "ip -n guest link set nic address "+d.endpoint(netns).Guest.MAC.String()+" up")
	d.do(host, `printf '#!/bin/sh\n[ $1 != bound ] || { ip addr add $ip/$mask dev nic; ip route add default via $router; }\n' >/run/lease && chmod +x /run/lease`)
	d.step("the guest gets its address by DHCP", guest, "busybox udhcpc -fqn -t 60 -i nic -s /run/lease", expect{})
	if ep := d.endpoint(netns); ep.DualStack() {
		d.step("its IPv6 route comes by advertisement", guest, "ip -6 route show default", expect{has: []string{"via fe80::1"}, lacks: []string{"expires"}, await: true})
		d.do(guest, "ip addr add "+ep.GuestView().Address6.String()+" dev nic nodad")
	}
	return guest
}

// confine gives an endpoint a policy with one name.
func (d *demo) confine(m *machine, id string) {
	const hello, refused, unknownHost = "/cgi-bin/hello", 7, 6 // curl(1)
	host := d.primary
	d.chapter("A policy by name for " + m.name)
	d.step("without it, an address is open", m, fetch+internetAddr+hello, prints("hello, "+hostAddr))
	if !minimal() {
		d.fetches6(m)
	}
	d.step("policy set", host, "echo '{egressDefault: reject, egress: [{to: [{domain: "+site+"}, {domain: "+site6+", private: true}], protocol: tcp, ports: [{port: 80}]}]}' | mknetd policy set "+id+" -f -", expect{})
	d.step("the address is closed", m, fetch+internetAddr+hello, expect{status: refused})
	d.step("the resolver serves", host, "mknetd doctor --check names", expect{await: true})
	// A resolver on an emulated processor may be slower than the C library's usual 5 s.
	const patient = "RES_OPTIONS=timeout:30 "
	d.step("DNS and HTTP by the name", m, patient+fetch+site+hello, prints("hello, "+hostAddr))
	if !minimal() {
		d.step("the IPv6 address is closed", m, fetch+"["+internetAddr6+"]"+hello, expect{status: refused})
		d.fetches6(m)
	}
	d.step("another port is closed", m, patient+fetch+site+":81", expect{status: refused})
	d.step("another name does not resolve", m, patient+fetch+otherSite, expect{status: unknownHost})
	d.step("flows shows all three", host, "mknetd flows "+id+" | tr -s ' '", expect{await: true, has: []string{
		"allow tcp " + internetAddr + ":80 " + site, "deny tcp " + internetAddr + ":81 " + site, "deny dns A " + otherSite,
	}})
}
