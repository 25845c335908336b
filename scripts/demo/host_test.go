package main

import (
	"fmt"
)

// metadataAddr is played by the namespace "internet".
const metadataAddr = "169.254.169.254"

// fetch gets a page, even on a slow machine. try gives up soon.
const (
	fetch = "curl -s --max-time 240 http://"
	try   = "curl -s --max-time 2 http://"
)

const answered = " 0% packet loss"

// checks are the same on all stages.
func (d *demo) checks() {
	d.surroundings()
	d.uplink6()
	d.do(d.primary, "ip -n internet addr add "+metadataAddr+"/32 dev lo && ip -n internet route add 172.30.0.0/16 via "+hostAddr)
	d.do(d.primary, "head -c 10485760 /dev/urandom >/run/internet/10MB")
	d.page(d.primary, "web_host", hostAddr+":8080")
	d.daemon()
	d.add()
	for _, c := range d.children {
		d.connect(c)
	}
	d.traffic()
	d.isolation()
	d.views()
	d.pods()
	for _, c := range d.children {
		d.killAgent(c)
		d.killChild(c)
	}
	d.del()
	d.nothingLeft()
}

// page serves one line, "NAME here", on an address of a machine.
func (d *demo) page(m *machine, name, addr string) {
	d.do(m, fmt.Sprintf("mkdir -p /run/%s && echo '%s here' >/run/%s/index.html", name, m.name, name))
	d.start(m, name, fmt.Sprintf("busybox httpd -f -p %s -h /run/%s", addr, name))
}

func (d *demo) daemon() {
	d.chapter("mknetd")
	d.step("its configuration", d.primary, "mkdir -p /etc/mknetd\ncat >/etc/mknetd/config.yaml <<END\nresolver: {nameservers: ["+metadataAddr+"]}\nshimGrace: 5m\n"+dualStack+"\nEND", expect{})
	d.step("a second CNI network, for pods", d.primary, `mkdir -p /etc/cni/net.d && cd /etc/cni/net.d
echo '{"cniVersion":"1.0.0","name":"mkpods","plugins":[{"type":"mk-cni","mode":"veth"}]}' >20-mkpods.conflist`, expect{})
	d.serve()
	d.step("the kernel takes the eBPF programs", d.primary, "mknetd verifier-check", expect{has: []string{"from_container", "to_child"}})
	d.consistent()
}

func (d *demo) serve() {
	d.start(d.primary, "mknetd", "mknetd serve")
	d.step("mknetd answers", d.primary, "mknetd endpoints", expect{await: true})
}

func (d *demo) consistent() {
	d.step("mknetd's records and the kernel agree", d.primary, "mknetd doctor --check objects", expect{})
}

func (d *demo) views() {
	d.chapter("What an operator sees")
	c := d.children[0]
	digits, addr := c.Generation.String()[:11], c.Address.String()
	d.step("links", d.primary, "ip -br link; ip -n "+c.netns+" -br addr", expect{has: []string{"mkv" + digits, "mkhost0", c.Gateway.String() + "/30"}})
	d.step("routes", d.primary, "ip route; ip -n "+c.netns+" route; ip -n "+c.netns+" rule", expect{has: []string{addr + " via"}})
	d.step("the firewall rules of one child", d.primary, "iptables -S | grep "+digits+"; iptables -t nat -S | grep "+addr, expect{has: []string{"MK-" + digits, "MASQ"}})
	d.step("the connections of one child", d.primary, "conntrack -L -s "+addr, expect{has: []string{"src=" + addr, "dst=" + hostAddr}})
	d.consistent()
}
