package main

import "fmt"

// carries shows that packets pass, and that 10 MB arrive unchanged.
func (d *demo) carries(c *child) {
	d.step("ping the internet", c.machine, "ping -c1 -W20 "+internetAddr, expect{has: []string{answered}})
	d.step("download 10 MB", c.machine, fetch+internetAddr+"/10MB | sha256sum", expect{has: []string{d.do(d.primary, "sha256sum </run/internet/10MB")}})
	d.step("ping it over IPv6", c.machine, "ping -c1 -W20 "+internetAddr6, expect{has: []string{answered}})
}

func (d *demo) traffic() {
	d.chapter("What a child can do")
	one, two := d.children[0], d.children[1]
	d.step("the internet sees the host's address", one.machine, fetch+internetAddr+"/cgi-bin/hello", expect{has: []string{"hello, " + hostAddr}})
	d.step("its resolver is that of mknetd's configuration", one.machine, "cat /etc/resolv.conf", expect{has: []string{"nameserver " + metadataAddr}})
	d.step("look a name up", one.machine, "getent ahostsv4 "+site, expect{has: []string{internetAddr}})
	d.fetches6(one.machine)
	d.step("1,372 bytes of ping data fill a packet of 1,400", one.machine, "ping -M do -s 1372 -c1 -W20 "+internetAddr, expect{has: []string{answered}})
	d.step("1,373 are too many", one.machine, "ping -M do -s 1373 -c1 -W1 "+internetAddr, expect{fails: true, has: []string{"essage too long"}})
	d.step("8 KiB arrive in fragments", one.machine, "ping -s 8192 -c1 -W20 "+internetAddr, expect{has: []string{answered}})
	for _, c := range []*child{one, two} {
		d.step("the host reaches "+c.name, d.primary, fetch+c.Address.String(), expect{has: []string{c.name + " here"}})
	}
}

func (d *demo) isolation() {
	d.chapter("What a child cannot do")
	one, two := d.children[0], d.children[1]
	d.step("reach another child", one.machine, try+two.Address.String(), expect{fails: true, lacks: []string{"here"}})
	d.step("reach a service of the host", one.machine, try+hostAddr+":8080", expect{fails: true, lacks: []string{"here"}})
	d.step("reach the cloud's metadata; only DNS may pass", one.machine, try+metadataAddr+"/cgi-bin/hello", expect{fails: true, lacks: []string{"hello"}})
	forged := two.Address.String()
	d.step("send with the address of another child", one.machine, fmt.Sprintf("ip addr add %s/32 dev lo; ping -c2 -i0.2 -W1 -I %s %s; ip addr del %s/32 dev lo", forged, forged, internetAddr, forged), expect{has: []string{"100% packet loss"}})
	d.step("mk-shim dropped those packets and counted them", d.primary, "mk-shim stats --endpoint "+one.Generation.String(), expect{has: []string{"source"}, await: true})
	// A missing reply proves nothing here, because it would go to the other child.
	const received = "ip netns exec internet grep '^Icmp: [0-9]' /proc/net/snmp"
	before := d.do(d.primary, received)
	d.step("send them from behind mk-shim", d.primary, fmt.Sprintf("ip -n %[1]s addr add %[2]s/32 dev eth0; ip netns exec %[1]s ping -c2 -i0.2 -W1 -I %[2]s %[3]s; ip -n %[1]s addr del %[2]s/32 dev eth0",
		one.netns, forged, internetAddr), expect{has: []string{"2 packets transmitted"}})
	d.step("the host drops them, too", d.primary, received, expect{has: []string{before}})
	d.step("take a connection from outside", d.primary, "ip netns exec internet "+try+one.Address.String(), expect{fails: true, lacks: []string{"here"}})
}
