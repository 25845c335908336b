package main

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"

	"mknet/shim/transport"
	"mknet/tests/bench/side"
	"mknet/tests/lab/netlab"
)

// link is a program that carries packets between two namespaces.
type link struct {
	name  string
	title string // in the table
	start func(l *lab) error

	program string // of a peer, in bin/peers; empty for mknet
	older   bool   // it has the programs of -older
}

const nearIP, farIP = "10.9.0.1", "10.9.0.2"

// configure waits for a link and gives it an address.
func (l *lab) configure(ns, name, ip string, mtuBytes int) error {
	return errors.Join(
		l.wait(func() error { return l.in(ns, "ip", "link", "set", name, "mtu", strconv.Itoa(mtuBytes), "up") }),
		l.in(ns, "ip", "addr", "replace", ip+"/24", "dev", name))
}

// tuns configures the TUN mkn0 on both sides.
func (l *lab) tuns() error {
	return errors.Join(l.configure(far, "mkn0", farIP, side.MTUBytes), l.configure(near, "mkn0", nearIP, side.MTUBytes))
}

// socket returns the URL at which the two ends of a link meet.
func (l *lab) socket() string {
	if l.vsock {
		return "vsock://" + loopbackCID + ":" + vsockPort
	}
	return "unix://" + l.dir + "/link.sock"
}

// ours starts both ends of a program of package side, from TUN to TUN.
func ours(program, mode string) func(l *lab) error {
	return func(l *lab) error {
		for _, ns := range []string{far, near} {
			err := l.start(ns, self, side.Command, program, "-mode", mode, "-tun", "mkn0",
				"-socket", l.socket(), fmt.Sprintf("-listen=%t", ns == far))
			if err != nil {
				return err
			}
		}
		return l.tuns()
	}
}

// pasta has its default MTU of 65,520. Its uploads stall unless the host has large send buffers.
func pasta(l *lab) error {
	return errors.Join(
		l.in(far, "sysctl", "-qw", "net.ipv4.tcp_wmem=4096 16777216 16777216"),
		l.start(far, l.bin+"/peers/pasta", "--foreground", "--ipv4-only", "--config-net", "--no-map-gw", "--dns", "none",
			"--runas", "0", "--netns", "/run/netns/"+near, "-t", "none", "-u", "none", "-T", "none", "-U", "none"))
}

func gvisor(mtuBytes int) func(l *lab) error {
	mtu := strconv.Itoa(mtuBytes)
	return func(l *lab) error {
		l.to = "192.168.127.254" // the far namespace's loopback
		url := l.socket()
		if l.vsock {
			url += "/connect"
		}
		// Its DHCP server keeps this address for the MAC address.
		return errors.Join(
			l.start(far, l.bin+"/peers/gvproxy", "-mtu", mtu, "-listen", l.socket(), "-ssh-port", "-1"),
			l.wait(l.listens),
			l.in(near, "ip", "tuntap", "add", "tap0", "mode", "tap"),
			l.in(near, "ip", "link", "set", "tap0", "address", "5a:94:ef:e4:0c:ee", "mtu", mtu),
			l.start(near, l.bin+"/peers/vm", "-url", url, "-mtu", mtu, "-iface", "tap0", "-preexisting"),
			l.configure(near, "tap0", "192.168.127.2", mtuBytes),
			l.in(near, "ip", "route", "add", "default", "via", "192.168.127.1"))
	}
}

// listens returns nil if the far end accepts connections.
func (l *lab) listens() error {
	address, err := transport.Parse(l.socket())
	if err != nil {
		return err
	}
	conn, err := transport.Dial(context.Background(), address)
	if err != nil {
		return err
	}
	return conn.Close()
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
