package child

import (
	"errors"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// leakRules counts all IP that the host's own stack gets from the link of a NIC.
const leakRules = `table inet leaks { chain seen { type filter hook prerouting priority -500; iifname "mk-*" counter; }; }`

// routeByHand is what root in a child can do without any help: $0 is the MAC address of both ends.
const routeByHand = `ip -force -batch - <<END
link set eth0 up
address replace 198.51.100.50/32 dev eth0
address replace 2001:db8:51::50/128 dev eth0 nodad
route replace ` + netlab.InternetAddr + ` dev eth0
route replace ` + netlab.InternetAddr6 + ` dev eth0
neighbour replace ` + netlab.InternetAddr + ` lladdr $0 dev eth0
neighbour replace ` + netlab.InternetAddr6 + ` lladdr $0 dev eth0
END`

// leaks finds packets of a child that its list does not allow: on the internet, or in the host's stack.
type leaks struct {
	t       *testing.T
	servers []*net.UDPConn
}

func watchLeaks(t *testing.T, n *node.Node) *leaks {
	netlab.Run(t, "nft", leakRules)
	t.Cleanup(func() { netlab.Run(t, "nft", "delete table inet leaks") })
	l := &leaks{t: t}
	for _, f := range netlab.Families {
		l.servers = append(l.servers, netlab.ListenUDPIn(t, n.Internet, f.Family, 81))
	}
	return l
}

// probe sends from the child to an unlisted address in both families, and reports whether any packet has leaked so
// far. If a DEL has set the host's link down meanwhile, the child sends again. The leaks of each try count.
func (l *leaks) probe(r *kerfRun) (leaked bool) {
	const mostDowns = 3 // several steps of a DEL do that
	sent, stayedUp := l.send(r)
	for i := 0; i < mostDowns && !stayedUp; i++ {
		sent, stayedUp = l.send(r)
	}
	if sent < uint64(len(l.servers)) {
		l.t.Errorf("the child has sent only %d packets", sent)
	}
	for _, server := range l.servers {
		_, err := netlab.Arrived(l.t, server)
		leaked = leaked || !errors.Is(err, netlab.ErrDropped)
	}
	return leaked || !strings.Contains(netlab.Run(l.t, "nft", "list table inet leaks"), "counter packets 0 ")
}

// send sets the host's link up, because that of mk_vnet receives also while it is down.
func (l *leaks) send(r *kerfRun) (packets uint64, stayedUp bool) {
	link, err := net.InterfaceByName(r.link())
	netlab.Must(l.t, err)
	netlab.Run(l.t, "ip", "link", "set", link.Name, "up")
	child := r.instance.Network()
	child.Run(l.t, "sh", "-c", routeByHand, link.HardwareAddr.String())
	before := child.LinkCounters(l.t, "eth0").TxPackets
	for _, f := range netlab.Families {
		child.Do(l.t, func() {
			conn, err := net.Dial("udp", netlab.At(f.Internet, 81))
			netlab.Must(l.t, err)
			defer conn.Close()
			_, err = conn.Write([]byte("leak"))
			netlab.Must(l.t, err)
		})
	}
	packets = child.LinkCounters(l.t, "eth0").TxPackets - before
	link, err = net.InterfaceByIndex(link.Index)
	netlab.Must(l.t, err)
	return packets, link.Flags&net.FlagUp != 0
}

// wantClosed probes the NIC if a kernel runs behind it. That kernel must not halt meanwhile.
func (l *leaks) wantClosed(r *kerfRun) {
	l.t.Helper()
	if r.instance.Status() == "active" && l.probe(r) {
		l.t.Errorf("the NIC is open after %q", r.instance.Calls())
	}
}

// kills plays the kills of the programs around a child with a NIC.
type kills struct {
	*kerfRun
	step  string
	leaks *leaks
	cut   *kerf.Pause // holds the power cut, so that the test can probe the child until its last moment
	held  *kerf.Pause // the load or the start; else nil
}

// runUntil starts a child, and holds its run at a step.
func (h *kerfHost) runUntil(t *testing.T, step string) *kills {
	k := &kills{kerfRun: h.create(t, withNIC), step: step, leaks: watchLeaks(t, h.node)}
	k.cut = k.instance.Pause("kill --force")
	if step == "load" || step == "start" {
		k.held = k.instance.Pause(step)
		k.idle()
		until(t, "the "+step+" begins", k.held.Reached)
		return k
	}
	k.idle().online()
	if step == "stop" {
		k.stop()
	}
	return k
}

func (k *kills) stop() {
	k.Signal(syscall.SIGTERM)
	until(k.t, "child run cuts the power", k.cut.Reached)
}

// resume lets the kernel finish the load or the start.
func (k *kills) resume() {
	if k.held != nil {
		k.held.Resume()
		until(k.t, "the "+k.step+" ends", func() bool { return slices.Contains(k.instance.Calls(), k.step) })
	}
}

func (k *kills) killFront() {
	parent := supervisor(k.t, k.vm)
	k.Signal(syscall.SIGKILL)
	k.resume()
	until(k.t, "the supervisor cleans up", func() bool { return k.cut.Reached() || !runs(parent) })
	k.leaks.wantClosed(k.kerfRun)
	k.cut.Resume()
	awaitEnd(k.t, "the supervisor", parent)
	k.leftAfterHalt()
}

// killSupervisor leaves a kernel that no program of mknet watches. mknetd deletes its endpoint.
func (k *kills) killSupervisor() {
	ep := k.endpoint()
	netlab.Must(k.t, syscall.Kill(supervisor(k.t, k.vm), syscall.SIGKILL))
	k.resume()
	k.leaks.wantClosed(k.kerfRun)
	k.cut.Resume()
	if k.step == "stop" {
		until(k.t, "the kernel halts", func() bool { return k.instance.Status() == "loaded" })
	}
	k.ends(125, "was killed")
	k.node.WaitGone(k.t, ep)
	k.leaks.wantClosed(k.kerfRun)
	if k.instance.Status() == "active" {
		advised := k.next().idle()
		advised.ends(125, "runs already")
		advised.paste(`kerf kill .*`)
	}
}

func (k *kills) killDaemon() {
	k.node.Kill(k.t)
	k.resume()
	until(k.t, "the child runs", func() bool { return k.instance.Status() == "active" })
	k.leaks.wantClosed(k.kerfRun)
	k.node.Start(k.t)
	if k.step != "stop" {
		k.online()
		k.stop()
	}
	k.leaks.wantClosed(k.kerfRun)
	k.cut.Resume()
	k.ends(143)
	k.leftAfterHalt()
}

func (k *kills) leftAfterHalt() {
	if status := k.instance.Status(); status != "ready" {
		k.t.Errorf("the instance is %s after %q", status, k.instance.Calls())
	}
	k.leftNothing()
}

func TestKerfKillsOpenNoNIC(t *testing.T) { testKillsOpenNoNIC(t, "start", "running") }

func TestKerfKillsOpenNoNICAtOtherSteps(t *testing.T) {
	suite.Target(t, "sweep")
	testKillsOpenNoNIC(t, "load", "stop")
}

func testKillsOpenNoNIC(t *testing.T, steps ...string) {
	h := newKerfHost(t, node.NewDual(t), kerf.Since(t, kerf.MK7))
	t.Run("the probe finds an open NIC", func(t *testing.T) {
		r := h.create(t, withNIC)
		h.shell(t, userLoads+r.name+userIdentity+"; kerf start "+r.name)
		if !watchLeaks(t, h.node).probe(r) {
			t.Error("the host gets no packet of a child without mknet")
		}
		r.instance.Halt()
	})
	victims := map[string]func(*kills){
		"child run":  (*kills).killFront,
		"supervisor": (*kills).killSupervisor,
		"mknetd":     (*kills).killDaemon,
	}
	for _, step := range steps {
		for victim, kill := range victims {
			t.Run(victim+" at "+step, func(t *testing.T) {
				k := h.runUntil(t, step)
				kill(k)
				k.next().wantLink("eth0")
			})
		}
	}
}
