package main

// dualStack is mknetd's configuration for pods and children with both families.
const dualStack = `childPool6: fd00:30::/64
pools: [{name: pods, prefix: 10.88.0.0/16, prefix6: "fd00:88::/64"}]`

// uplink6 connects the host to the internet of surroundings by IPv6 too.
func (d *demo) uplink6() {
	d.do(d.primary, `ip -n internet addr add `+internetAddr6+`/64 dev inet0 nodad &&
ip addr add `+hostAddr6+`/64 dev up0 nodad && ip route add default via `+internetAddr6)
	d.background(d.primary, "web6", "ip netns exec internet busybox httpd -f -p '["+internetAddr6+"]:80' -h /run/internet")
	d.await(d.primary, "curl -sS "+hello6)
}

// hello6 is a page that has only IPv6.
const hello6 = "http://" + site6 + "/cgi-bin/hello"

// fetches6 needs uplink6.
func (d *demo) fetches6(m *machine) {
	d.step(m.name+" fetches a page over IPv6", m, "RES_OPTIONS=timeout:30 curl -sS --max-time 240 "+hello6, prints("hello, ["+hostAddr6+"]"))
}
