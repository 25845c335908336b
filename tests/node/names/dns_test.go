package names

import (
	"errors"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestDefaultDNS(t *testing.T) {
	n := node.New(t)
	wantIn := func(t *testing.T, path, words string) {
		t.Helper()
		if text, err := os.ReadFile(path); !strings.Contains(string(text), words) {
			t.Errorf("%s lacks %q (%v):\n%s", path, words, err, text)
		}
	}
	if err := os.WriteFile("/etc/resolv.conf", []byte("nameserver 127.0.0.53\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	n.Run(t, "no server", func(t *testing.T) {
		n.Add(t, "lonely", netlab.New(t), "eth0")
		wantIn(t, n.Dir+"/mknetd.log", "no DNS server")
		wantIn(t, n.Dir+"/mk-cni.log", "no DNS server")
		n.DoctorNames(t, "no DNS server: lonely")
	})
	// The second server is on the host, which is otherwise closed to a child.
	n.Run(t, "behind systemd-resolved", func(t *testing.T) {
		const servers = "nameserver " + netlab.InternetAddr + "\nnameserver " + netlab.HostAddr + "\n"
		t.Cleanup(func() { os.RemoveAll("/run/systemd") })
		if err := errors.Join(os.MkdirAll("/run/systemd/resolve", 0o755), os.WriteFile("/run/systemd/resolve/resolv.conf", []byte(servers), 0o644)); err != nil {
			t.Fatal(err)
		}
		child := n.Boot(t, n.Add(t, "c1", netlab.New(t), "eth0"), "boot-1")
		wantIn(t, child.ResolvConf, servers)
		netlab.MustConnect(t, child.Namespace, netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":53"))
		netlab.MustConnect(t, child.Namespace, netlab.ServeTCP(t, nil, netlab.HostAddr+":53"))
		netlab.MustNotConnect(t, child.Namespace, netlab.ServeTCP(t, nil, netlab.HostAddr+":80"))
		n.DoctorSilent(t)
	})
	n.Run(t, "in a container of another program", func(t *testing.T) {
		const server = "172.17.0.2"
		box := netlab.New(t)
		netlab.Run(t, "ip", "link", "add", "docker0", "up", "type", "veth", "peer", "name", "eth0", "netns", box.Path())
		t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "docker0") })
		netlab.Run(t, "ip", "address", "add", "172.17.0.1/24", "dev", "docker0")
		box.Run(t, "sh", "-ec", "ip link set eth0 up; ip address add "+server+"/24 dev eth0; ip route add default via 172.17.0.1")
		if err := os.WriteFile("/etc/resolv.conf", []byte("nameserver "+server+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		child := n.Boot(t, n.Add(t, "c2", netlab.New(t), "eth0"), "boot-1")
		netlab.MustNotConnect(t, child.Namespace, netlab.ServeTCP(t, box, server+":53"))
		n.DoctorNames(t, "cannot reach its DNS server: c2", "behind docker0", "the running child gets the new servers")
	})
}
