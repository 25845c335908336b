package main

import _ "embed"

// The demo's addresses (RFC 5737 and 3849).
const (
	internetAddr  = "198.51.100.1"
	hostAddr      = "198.51.100.10"
	internetAddr6 = "2001:db8:51::1"
	hostAddr6     = "2001:db8:51::10"
	site6         = "six.demo.test" // has only IPv6
	site          = "www.demo.test"
	otherSite     = "other.demo.test"
)

// network is a CNI configuration for the runtime multikernel-linux-expt. It must work unchanged.
//
//go:embed multikernel.conf
var network string

const networkFile = "/etc/cni/net.d/multikernel.conf"

// surroundings gives the host a NIC, an internet with DNS and web server, and the CNI files.
func (d *demo) surroundings() {
	d.do(d.primary, `ip netns add internet && ip -n internet link set lo up &&
ip link add up0 mtu 1400 type veth peer name inet0 mtu 1400 netns internet &&
ip -n internet addr add `+internetAddr+`/24 dev inet0 && ip -n internet link set inet0 up &&
ip addr add `+hostAddr+`/24 dev up0 && ip link set up0 up && ip route add default via `+internetAddr+` &&
echo nameserver `+internetAddr+` >/etc/resolv.conf`)
	d.do(d.primary, `mkdir -p /run/internet/cgi-bin &&
printf '#!/bin/sh\nprintf "Content-Type: text/plain\\n\\nhello, $REMOTE_ADDR\\n"\n' >/run/internet/cgi-bin/hello && chmod +x /run/internet/cgi-bin/hello`)
	d.background(d.primary, "web", "ip netns exec internet busybox httpd -f -p 0.0.0.0:80 -h /run/internet")
	// With another user or group, dnsmasq would lose the signal that ends it with its shell.
	d.background(d.primary, "dns", "ip netns exec internet dnsmasq --keep-in-foreground --conf-file=/dev/null --user=root --group=root --no-resolv --no-hosts --local=/test/ --host-record="+site+","+otherSite+","+internetAddr+" --host-record="+site6+","+internetAddr6)
	d.awaitProgram(d.primary, "web", "curl -sS http://"+internetAddr+"/cgi-bin/hello")
	d.awaitProgram(d.primary, "dns", "curl -sS http://"+site+"/cgi-bin/hello")

	// The plugin gets the same two names as from `make install`.
	d.do(d.primary, `export CNI_PATH=/run/plugins && mkdir -p $CNI_PATH /etc/cni/net.d &&
ln -s "$(command -v mk-cni)" $CNI_PATH/ && ln -s mk-cni $CNI_PATH/multikernel`)
	d.do(d.primary, "cat >"+networkFile+" <<END\n"+network+"END")
}
