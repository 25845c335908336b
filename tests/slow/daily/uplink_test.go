package daily

import (
	"errors"
	"net"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func offlineHost(t *testing.T, h *host) {
	web := h.pod(t, portmap("tcp", 8081, 80))
	connect := func() {
		netlab.Shell(t, "ip link set up0 up; ip addr replace $0/24 dev up0; ip route replace default via $1", netlab.HostAddr, netlab.InternetAddr)
		netlab.Shell(t, "ip addr replace $0/64 dev up0 nodad; ip route replace default via $1", netlab.HostAddr6, netlab.InternetAddr6)
	}
	defer connect()
	db := attach(t, netlab.New(t), "eth0", first, h.plugin(first))
	var server net.Listener
	var err error
	db.Do(t, func() { server, err = net.Listen("tcp", ":80") })
	netlab.Must(t, err)
	defer server.Close()
	out, err := net.DialTimeout("tcp", netlab.At(db.addr, 80), node.Patience)
	netlab.Must(t, err)
	defer out.Close()
	in, err := server.Accept()
	netlab.Must(t, err)
	defer in.Close()
	sh(t, nil, "ip link set up0 down; ip addr flush dev up0")
	for from, to := range map[net.Conn]net.Conn{out: in, in: out} {
		_, err = from.Write([]byte("?"))
		netlab.Must(t, errors.Join(err, to.SetDeadline(time.Now().Add(node.Patience))))
		_, err = to.Read(make([]byte, 1))
		netlab.Must(t, err)
	}
	late := h.pod(t)
	for _, p := range []*pod{web, late} {
		eventually(t, nil, "ip route get "+p.addr, p.hostLink)
		netlab.MustConnect(t, nil, netlab.At(p.addr, 80))
		netlab.MustConnect(t, p.Namespace, netlab.At(p.gateway, 80))
		netlab.MustConnect(t, h.peer.Namespace, netlab.At(p.addr, 80))
	}
	netlab.MustConnect(t, nil, "127.0.0.1:8081")
	netlab.Must(t, late.cni.GetStatusNetworkList(t.Context(), late.list))
	if h.mknet != nil {
		h.mknet.DoctorNames(t, "no way to other hosts")
	}
	connect()
	h.online(t, web.Namespace, web.addr)
	h.online(t, late.Namespace, late.addr)
}

// The VPN has a default route in a table before the main one. ptp needs the rule that
// wg-quick adds; Tailscale adds none.
func vpnOnHost(t *testing.T, h *host) {
	sh(t, nil, "ip route add default table 52 via "+family.Internet+"; ip rule add pref 5270 lookup 52")
	t.Cleanup(func() { sh(t, nil, "ip rule del pref 5270; ip route flush table 52") })
	if h.mknet == nil {
		sh(t, nil, "ip rule add pref 5269 lookup main suppress_prefixlength 0")
		t.Cleanup(func() { sh(t, nil, "ip rule del pref 5269") })
	}
	p := h.pod(t)
	h.online(t, p.Namespace, p.addr)
	netlab.Must(t, p.check())
}

func strictReversePath(t *testing.T, h *host) {
	const key = "net.ipv4.conf.all.rp_filter"
	defer sh(t, nil, "sysctl "+key+"="+sh(t, nil, "sysctl -n "+key))
	sh(t, nil, "sysctl "+key+"=1")
	p := h.pod(t)
	h.online(t, p.Namespace, p.addr)
}

func administratorDenies(t *testing.T, h *host) {
	rule := " FORWARD -s " + first.prefix() + " -p tcp --dport 80 -j DROP"
	sh(t, nil, "iptables -A"+rule)
	defer sh(t, nil, "iptables -D"+rule)
	netlab.Eventually(t, node.Patience, func() error {
		if !netlab.Closed(h.peer.Namespace, netlab.At(family.Internet, 80)) {
			return errors.New("the pod connects in spite of" + rule)
		}
		return nil
	})
	if h.mknet != nil {
		h.mknet.WantTrace(t, h.peer.addr, netlab.At(family.Internet, 80), "no: ", "FORWARD", "--dport 80")
	}
	query(t, h.peer.Namespace, 0, family.Internet, "?")
}

// ptp makes the whole host a router. mknet forwards only for links that lead to other machines.
func internalNetwork(t *testing.T, h *host) {
	vm := container(t)
	netlab.Veth(t, netlab.End{Link: "internal0", Addr: "192.0.2.1/24"}, netlab.End{NS: vm, Link: "eth0", Addr: "192.0.2.2/24"})
	if h.mknet != nil {
		netlab.MustNotConnect(t, h.peer.Namespace, "192.0.2.2:80")
		sh(t, nil, "sysctl net.ipv4.conf.internal0.forwarding=1")
	}
	netlab.MustConnect(t, h.peer.Namespace, "192.0.2.2:80")
}
