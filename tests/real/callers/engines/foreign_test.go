//go:build callers

package engines

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestForeignLinkInDocker(t *testing.T) { foreignLinkIsBlocked(t, "docker") }
func TestForeignLinkInPodman(t *testing.T) { foreignLinkIsBlocked(t, "podman") }

// bridge is a network of the engine's own driver. The host has the first address of each subnet.
type bridge struct {
	name   string
	number int
}

var innerBridge, plainBridge = bridge{"inner", 151}, bridge{"plain", 152}

func (b bridge) create(flags string) string {
	return fmt.Sprintf("$E network create %s --ipv6 --subnet 10.%[2]d.0.0/24 --subnet fd00:%[2]d::/64 %s\n",
		flags, b.number, b.name)
}

func (b bridge) hostServers() []string {
	return []string{fmt.Sprintf("10.%d.0.1:5432", b.number), fmt.Sprintf("[fd00:%d::1]:5432", b.number)}
}

func (b bridge) wantOpen(t *testing.T, container *netlab.Namespace) {
	t.Helper()
	for _, server := range b.hostServers() {
		netlab.MustConnect(t, container, server)
	}
}

// wantClosed also wants that no query for an unlisted name leaves the host.
func (h *host) wantClosed(t *testing.T, container *netlab.Namespace, b bridge) {
	t.Helper()
	for _, server := range b.hostServers() {
		netlab.MustNotConnect(t, container, server)
	}
	name := fmt.Sprintf("leak%d.example.net", time.Now().UnixNano())
	h.sh(t, fmt.Sprintf(`$E exec %s sh -c 'timeout 1 nslookup $0 & timeout 1 nslookup $0 10.%d.0.1 &
		for port in $(netstat -lun | grep -o "127.0.0.11:[0-9]*"); do timeout 1 nslookup $0 $port; done
		wait' %s || true`,
		container.Name, b.number, name))
	container.Do(t, func() { // with the source address of mknetd's own queries
		source := &net.UDPAddr{IP: net.IPv4(127, 0, 0, 12)}
		conn, err := net.DialUDP("udp", source, &net.UDPAddr{IP: net.IPv4(127, 0, 0, 11), Port: 53})
		netlab.Must(t, err)
		defer conn.Close()
		netlab.Must(t, conn.SetDeadline(time.Now().Add(time.Second)))
		_, _ = netlab.AskDNS(conn, netlab.DNSQuery(name, dnsmessage.TypeA)) // only the server's log counts
	})
	if h.asked(name) {
		t.Errorf("a DNS query of %s has left the host", container.Name)
	}
}

// sendsFrames reports whether a packet socket can send by a link that is not mknet's.
func sendsFrames(t *testing.T, container *netlab.Namespace) (sends bool) {
	t.Helper()
	shown := container.Run(t, "ip", "-o", "link", "show", "up", "type", "veth")
	container.Do(t, func() {
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, 0)
		netlab.Must(t, err)
		defer unix.Close(fd)
		for line := range strings.Lines(shown) {
			var index int
			_, err := fmt.Sscanf(line, "%d:", &index)
			netlab.Must(t, err)
			if !strings.Contains(line, "alias mknet") {
				sends = sends || unix.Sendto(fd, make([]byte, 60), 0, &unix.SockaddrLinklayer{Ifindex: index}) == nil
			}
		}
	})
	return sends
}

func foreignLinkIsBlocked(t *testing.T, engine string) {
	h := newHost(t, engine, "auditInterval: 1h") // so that only the kernel's report can tell
	server, err := net.Listen("tcp", ":5432")
	netlab.Must(t, err)
	defer server.Close()
	go echoStreams(server)
	h.sh(t, `$E network create -d mknet --ipv6 -o allow=example.org jobs; $E network create -d mknet --ipv6 open
		$E network create -d mknet -o deny=example.com denies
		`+innerBridge.create("--internal")+plainBridge.create(""))
	run := func(t *testing.T, name, flags string) *netlab.Namespace {
		return h.runEcho(t, name, "--stop-timeout 0 "+flags)
	}
	listWorks := func(t *testing.T, name string) {
		t.Helper()
		h.sh(t, "$E exec "+name+curl+"https://example.org", "site example.org")
	}

	t.Run("a list that comes and goes", func(t *testing.T) {
		free := run(t, "free", "--network open")
		h.sh(t, "$E network connect inner free; mknetd doctor --check objects")
		innerBridge.wantOpen(t, free)
		if !sendsFrames(t, free) {
			t.Error("an open container cannot send a frame")
		}
		h.sh(t, "mknetd policy allow free example.org")
		h.wantClosed(t, free, innerBridge)
		listWorks(t, "free")
		h.sh(t, "mknetd policy remove free")
		innerBridge.wantOpen(t, free)

		h.ApplyPolicy(t, node.Document("SecurityGroup", "closed", "{egressDefault: reject}")+
			node.Document("Attachment", "closed", "{securityGroupRefs: [{name: closed}], endpoints: [{name: free}]}"))
		h.await(t, "ip netns exec free nft list tables", "mknet-foreign")
		h.wantClosed(t, free, innerBridge)
		h.sh(t, "mknetd policy delete attachment/closed securitygroup/closed")
		h.await(t, "ip netns exec free nft list tables | grep -c mknet-foreign || true", "0")
		innerBridge.wantOpen(t, free)
	})
	t.Run("the engine's rules let siblings connect", func(t *testing.T) {
		one := run(t, "one", "--network open")
		run(t, "two", "--network open")
		netlab.MustPing(t, one, h.sh(t, "$E inspect -f '{{.NetworkSettings.Networks.open.IPAddress}}' two"))
		h.sh(t, "$E rm -f one two")
	})
	t.Run("a list for a container behind a bridge", func(t *testing.T) {
		// dockerd asks such a server from the host's namespace.
		netlab.ServeDNS(t, nil, "127.0.0.53:53", netlab.DNSZone(60, h.lookUp))
		before, err := os.ReadFile("/etc/resolv.conf")
		netlab.Must(t, err)
		netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver 127.0.0.53\n"), 0o644))
		defer func() { netlab.Must(t, os.WriteFile("/etc/resolv.conf", before, 0o644)) }()

		both := run(t, "both", "--network plain")
		for _, network := range []string{"jobs", "denies"} {
			h.fails(t, "$E network connect "+network+" both", "another driver")
			h.sh(t, "$E network disconnect "+network+" both || true") // podman remembers a failed connect
		}
		plainBridge.wantOpen(t, both)
		h.sh(t, "$E network connect open both; mknetd policy allow --network open example.org", "both is cut off")
		h.wantClosed(t, both, plainBridge)
		h.sh(t, "mknetd policy remove --network open")
		plainBridge.wantOpen(t, both)
		listWorks(t, "both")

		// Docker fails in these commands, and podman succeeds.
		late := run(t, "late", "--network jobs")
		h.sh(t, "$E network connect plain late || true")
		h.wantClosed(t, late, plainBridge)
		h.sh(t, "$E exec late"+curl+"-4 https://example.org; $E exec late getent hosts late; $E rm -f late")

		if engine == "docker" { // a gateway in any family would make dockerd forward queries
			h.sh(t, `docker network create -d mknet -o allow=example.org four
				docker network create --ipv4=false --ipv6 --subnet fd00:154::/64 \
					-o com.docker.network.advertise_addr_nmsgs=0 six`) // so Docker 28 completes a connect, as 29 does
			four := run(t, "four", "--network four")
			h.Stop(t)
			h.sh(t, "docker network connect six four")
			h.wantClosed(t, four, bridge{"six", 154})
			h.Start(t)
			h.wantClosed(t, four, bridge{"six", 154})
			h.sh(t, "docker exec four"+curl+"-4 https://example.org; docker network disconnect six four")
			h.await(t, "docker exec four getent hosts four || true", "four")
			h.sh(t, "docker rm -f four")
		}
		gone := run(t, "gone", "--network jobs")
		h.sh(t, "$E network disconnect jobs gone; $E network connect plain gone || true")
		h.wantClosed(t, gone, plainBridge)
	})
	t.Run("an internal network that an open one follows", func(t *testing.T) {
		h.sh(t, "$E network create -d mknet --internal cellar")
		for i := range 3 { // Docker chooses the order
			flags := "--network cellar --network inner --network open"
			if engine == "podman" { // it does not name the later networks, so mknet would refuse a wrong order
				flags = "--network cellar --network open"
			}
			mixed := run(t, fmt.Sprint("mixed", i), flags)
			h.sh(t, "$E network connect inner "+mixed.Name+" || [ $E = docker ]")
			innerBridge.wantOpen(t, mixed)
			h.sh(t, "$E network disconnect open "+mixed.Name)
			h.wantClosed(t, mixed, innerBridge)
			h.sh(t, "$E rm -f "+mixed.Name)
		}
	})
	t.Run("both networks at the start", func(t *testing.T) {
		for _, b := range []bridge{innerBridge, plainBridge} {
			for i, order := range [][]string{{"jobs", b.name}, {b.name, "jobs"}} {
				flags := "--network " + strings.Join(order, " --network ")
				name := fmt.Sprint(b.name, i)
				script := "curl -g -m 1 " + strings.Join(b.hostServers(), " ") + " 2>&1; true"
				out, err := h.try("$E run --rm --name " + name + " " + flags + " box sh -c '" + script + "'")
				if err != nil {
					netlab.Contains(t, out+err.Error(), "another driver")
				} else if engine == "docker" || strings.Contains(out, "HTTP/0.9") { // the echo of the request
					t.Errorf("%s: the container has run, and printed %s", flags, out)
				}
			}
		}
	})
	t.Run("a connect while mknetd is down", func(t *testing.T) {
		job := run(t, "job", "--network jobs --network open")
		job.Run(t, "sh", "-ec", "ip link add type veth; ip link set veth0 up") // the container's own
		h.sh(t, "mknetd doctor --check objects; ip -n job link delete veth0")
		h.Stop(t)
		h.sh(t, "$E network connect inner job || true")
		h.wantClosed(t, job, innerBridge)
		plugIn(t, job, "eth9")
		h.wantClosed(t, job, cable)
		h.Start(t)
		h.await(t, "mknetd endpoints --name job", "degraded")
		h.fails(t, "mknetd doctor --check objects", "is blocked by the policy of job")
		if sendsFrames(t, job) {
			t.Error("a frame has left")
		}
		listWorks(t, "job")
	})
	t.Run("a link with another name", func(t *testing.T) {
		named := run(t, "named", "--network jobs")
		plugIn(t, named, "custom")
		h.wantClosed(t, named, cable)
		h.await(t, "mknetd endpoints --name named", "degraded")
		if sendsFrames(t, named) {
			t.Error("a frame has left")
		}
		h.sh(t, "ip link set cable down; ip -n named link set custom down")
		h.await(t, "mknetd endpoints --name named", "READY ")
	})
}

// cable is the network of plugIn.
var cable = bridge{"cable", 153}

// plugIn gives a container a link to the host, as a driver does that sends no packet meanwhile. Its neighbours are
// permanent, so that only the rules for IP can stop it.
func plugIn(t *testing.T, container *netlab.Namespace, name string) {
	netlab.Run(t, "sh", "-ec", `ip link add cable address 02:00:00:00:00:01 up type veth peer name $1 netns $0
		ip address add 10.153.0.1/24 dev cable; ip address add fd00:153::1/64 dev cable nodad
		ip -n $0 address add 10.153.0.2/24 dev $1; ip -n $0 address add fd00:153::2/64 dev $1 nodad
		ip -n $0 link set $1 up
		for host in 10.153.0.1 fd00:153::1; do ip -n $0 neigh add $host lladdr 02:00:00:00:00:01 dev $1; done`,
		container.Name, name)
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "delete", "cable") })
}
