package main

import (
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"mknet/tests/lab/netlab"
)

// link is a program that carries packets between a client and its host.
type link struct {
	name  string
	title string // in the table
	start func(l *lab) error

	program string // of a peer, in bin/peers; empty for mknet
	build   build
	plain   bool // it has no IP, and so no uplink

	twoWayWindows int // the length of a row with traffic in both directions, if that is more than one window
}

const nearIP, farIP = "10.9.0.1", "10.9.0.2"

// configure waits for a link and gives it an address.
func (l *lab) configure(ns, name, ip string, mtuBytes int) error {
	return errors.Join(
		l.wait(func() error { return l.in(ns, "ip", "link", "set", name, "mtu", strconv.Itoa(mtuBytes), "up") }),
		l.in(ns, "ip", "addr", "replace", ip+"/24", "dev", name))
}

// enlargeSendBuffers keeps the uploads of passt and pasta from stalling.
func (l *lab) enlargeSendBuffers() error {
	return l.in(far, "sysctl", "-qw", "net.ipv4.tcp_wmem=4096 16777216 16777216")
}

// pasta has its default MTU of 65,520.
func pasta(l *lab) error {
	return errors.Join(
		l.enlargeSendBuffers(),
		l.start(far, l.bin+"/peers/pasta", "--foreground", "--ipv4-only", "--config-net", "--no-map-gw", "--dns", "none",
			"--runas", "0", "--netns", "/run/netns/"+near, "-t", "none", "-u", "none", "-T", "none", "-U", "none"))
}

const wireguardMTU = 1420 // its default

// wireguard runs one end in each namespace, connected by a veth. The far one routes to the internet, without NAT.
func wireguard(l *lab) error {
	outer := [2]string{"10.8.0.1", "10.8.0.2"}
	err := errors.Join(
		l.in(far, "ip", "link", "add", "v0", "type", "veth", "peer", "name", "v0", "netns", near),
		l.configure(near, "v0", outer[0], 1500),
		l.configure(far, "v0", outer[1], 1500),
		l.in(far, "sysctl", "-qw", "net.ipv4.ip_forward=1"),
		l.in(internet.Name, "ip", "route", "add", nearIP, "via", netlab.HostAddr))
	if err != nil {
		return err
	}
	var keys [2]*ecdh.PrivateKey
	for i := range keys {
		keys[i], _ = ecdh.X25519().GenerateKey(rand.Reader)
	}
	addresses := [2]string{nearIP, farIP}
	sources := [2]string{netlab.InternetAddr, nearIP} // of the packets that each end accepts
	for i, ns := range []string{near, far} {
		name := fmt.Sprintf("wg%d", i)
		// The protocol of wireguard.com/xplatform, "Configuration Protocol".
		request := fmt.Sprintf("set=1\nprivate_key=%x\nlisten_port=%d\nreplace_peers=true\npublic_key=%x\nendpoint=%s:%d\nallowed_ip=%s/32\n\n",
			keys[i].Bytes(), 5000+i, keys[1-i].PublicKey().Bytes(), outer[1-i], 5001-i, sources[i])
		if err := errors.Join(
			l.start(ns, l.bin+"/peers/wireguard", "-f", name),
			l.wait(func() error { return tell("/var/run/wireguard/"+name+".sock", request) }),
			l.configure(ns, name, addresses[i], wireguardMTU)); err != nil {
			return err
		}
	}
	return l.in(near, "ip", "route", "add", "default", "dev", "wg0")
}

func tell(socket, request string) error {
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	answer := make([]byte, 4096)
	_, err = conn.Write([]byte(request))
	n, e := conn.Read(answer)
	if err = errors.Join(err, e); err == nil && !strings.Contains(string(answer[:n]), "errno=0\n") {
		err = fmt.Errorf("answer %q", answer[:n])
	}
	return err
}
