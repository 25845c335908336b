package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
	"mknet/internal/child/probe"
	"mknet/internal/linux/procsys"
	"mknet/internal/version"
	"mknet/mk-agent/internal/cmdline"
	"mknet/mk-agent/internal/link"
)

// childLink returns the interface that mk-agent has configured: the NIC, or the one that mk-shim names by default.
func childLink() string {
	text, _ := os.ReadFile(kernelCmdline) // without it, the agent has no NIC either
	nic, err := link.FindNIC()
	if err != nil || cmdline.Parse(string(text)).Value(childboot.KeyNIC) != "1" {
		return "mkn0"
	}
	return nic.Attrs().Name
}

// serveProbe is the child's end of package probe. It answers the host's requests until they end. The echo servers last
// as long as the process.
func serveProbe(requests io.Reader, replies io.Writer) error {
	hello, err := describeChild()
	if err != nil {
		return err
	}
	tcp, err := net.ListenTCP("tcp", nil)
	if err != nil {
		return err
	}
	udp, err := net.ListenUDP("udp", nil)
	if err != nil {
		return err
	}
	go echoStreams(tcp)
	go echoDatagrams(udp)
	hello.TCPPort = tcp.Addr().(*net.TCPAddr).AddrPort().Port()
	hello.UDPPort = udp.LocalAddr().(*net.UDPAddr).AddrPort().Port()

	out := json.NewEncoder(replies)
	if err := out.Encode(hello); err != nil {
		return err
	}
	for in := json.NewDecoder(requests); in.More(); {
		var req probe.Request
		if err := in.Decode(&req); err != nil {
			return err
		}
		var reply probe.Reply
		if err := performRequest(req, hello.Kernel); err != nil {
			reply.Error = err.Error()
		}
		if err := out.Encode(reply); err != nil {
			return err
		}
	}
	return nil
}

func describeChild() (probe.Hello, error) {
	device, err := net.InterfaceByName(childLink())
	if err != nil {
		return probe.Hello{}, fmt.Errorf("the probe runs only in a child: %s: %w", childLink(), err)
	}
	ipv6Off, _ := procsys.Read("net/ipv6/conf/all/disable_ipv6") // a kernel without IPv6 has no such file
	kernel, err := probe.RunningKernel()
	return probe.Hello{
		Version:  version.Version,
		Kernel:   kernel,
		MTUBytes: device.MTU,
		HasIPv6:  ipv6Off == "0",
	}, err
}

func echoStreams(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		go func() {
			defer conn.Close()
			_, _ = io.Copy(conn, conn) // the host notices missing bytes
		}()
	}
}

func echoDatagrams(conn *net.UDPConn) {
	buf := make([]byte, 1<<16)
	for {
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if err != nil {
			return
		}
		_, _ = conn.WriteToUDPAddrPort(buf[:n], from) // the host notices a missing reply
	}
}

func performRequest(req probe.Request, ours probe.Kernel) error {
	switch {
	case req.Send != nil:
		return sendDatagram(*req.Send)
	case req.PowerOff == nil:
		return errors.ErrUnsupported
	case !ours.MayPowerOff(*req.PowerOff):
		return errors.New("a power-off could stop the host")
	}
	return os.NewSyscallError("reboot", unix.Reboot(unix.LINUX_REBOOT_CMD_POWER_OFF))
}

// sendDatagram sends one datagram. IP_TRANSPARENT allows a foreign source address, in both families (ip(7)).
func sendDatagram(d probe.Datagram) error {
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var optionErr error
		err := raw.Control(func(fd uintptr) {
			optionErr = unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1)
		})
		return errors.Join(err, optionErr)
	}}
	// The gateway of IPv6 is link-local. Other addresses ignore the zone.
	from := netip.AddrPortFrom(d.From.WithZone(childLink()), 0)
	to := netip.AddrPortFrom(d.To.Addr().WithZone(childLink()), d.To.Port())
	conn, err := config.ListenPacket(context.Background(), "udp", from.String())
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.WriteTo([]byte(d.Text), net.UDPAddrFromAddrPort(to))
	return err
}
