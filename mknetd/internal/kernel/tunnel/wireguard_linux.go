package tunnel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// WireGuard maintains the WireGuard device, which alone has the private key. It is not safe for
// concurrent use.
type WireGuard struct {
	Port     int  // 0: encryption is off
	Required bool // nothing may travel in clear

	// These only pace the work: a restart needs none of them.
	unused  map[wgtypes.Key]time.Time // peers of the device, and since when
	waiting bool                      // for a handshake, a trial or the device
	changed time.Time                 // when a peer last came or became unused
}

// Update makes the device agree with the nodes of t. Its result is valid after an error too.
// Unless encryption is required, a node without a working device goes on in clear, so that is no error.
func (w *WireGuard) Update(ctx context.Context, t Topology) (Encryption, error) {
	if w.Port == 0 {
		return w.retire(t.Others)
	}
	e := Encryption{
		Port:        w.Port,
		Required:    w.Required,
		HeaderBytes: WireGuardHeaderBytes,
		Obstacles:   map[string]Obstacle{},
	}
	err := w.encrypt(ctx, t, &e)
	if err == nil {
		return e, nil
	}
	w.waiting = true
	e.Fault = WireGuardDevice + ": " + err.Error()
	for _, n := range t.Others {
		e.Obstacles[n.Name] = NoDevice
	}
	if w.Required {
		return e, fmt.Errorf("kubernetes.encrypt is require: %s: %w", WireGuardDevice, err)
	}
	return e, nil
}

// NextUpdate returns the time until Update is due, at most limit. WireGuard does not report
// handshakes, so mknetd polls often after a change, and ever less often if a node stays silent.
func (w *WireGuard) NextUpdate(limit time.Duration) time.Duration {
	if !w.waiting && len(w.unused) == 0 {
		return limit
	}
	return min(max(time.Since(w.changed)/4, time.Second), limit)
}

// encrypt makes the device and its peers. It completes e if that succeeds.
func (w *WireGuard) encrypt(ctx context.Context, t Topology, e *Encryption) error {
	link, err := ensureWireGuardLink()
	if err != nil {
		return err
	}
	d, err := readWireGuard() // first, so that a link of another kind stays as it is
	if err != nil {
		return err
	}
	if err := planWireGuard(t).configure(link); err != nil {
		return err
	}
	if err := ensurePortAndKey(d, w.Port); err != nil {
		return err
	}
	peers := planPeers(d, t.Others, time.Now())
	if err := w.setPeers(d, peers); err != nil {
		return err
	}
	if !w.Required {
		if err := tryPeers(ctx, t, link.Attrs().Index, peers); err != nil {
			return err
		}
	}
	w.waiting = slices.ContainsFunc(peers, func(p peer) bool { return p.obstacle != "" && p.hasKey() })
	e.PublicKey = d.PublicKey.String()
	e.chooseHops(peers, link.Attrs().Index)
	return nil
}

// retire removes the device of an earlier configuration, once no node can still send to it. A node
// has stopped if it has withdrawn its key, or if it no longer renews the session.
func (w *WireGuard) retire(others []Node) (Encryption, error) {
	link, err := netlink.LinkByName(WireGuardDevice)
	if isAbsent(err) || (err == nil && !isUp(link)) {
		w.unused = nil
		return Encryption{}, nil
	}
	if err != nil {
		return Encryption{}, fmt.Errorf("%s: %w", WireGuardDevice, err)
	}
	d, err := readWireGuard()
	if err != nil {
		return Encryption{}, fmt.Errorf("%s: %w", WireGuardDevice, err)
	}
	if len(d.Peers) == 0 {
		return Encryption{}, removeLink(WireGuardDevice)
	}
	senders := slices.DeleteFunc(planPeers(d, others, time.Now()), func(p peer) bool { return p.obstacle != "" })
	return Encryption{Port: d.ListenPort}, w.setPeers(d, senders)
}

func (w *WireGuard) setPeers(d *wgtypes.Device, peers []peer) error {
	now := time.Now()
	changes, unused := planPeerChanges(d, peers, w.unused, now)
	w.unused = unused
	if len(changes) > 0 || len(unused) > 0 || w.changed.IsZero() {
		w.changed = now
	}
	if len(changes) == 0 {
		return nil
	}
	return configureWireGuard(wgtypes.Config{Peers: changes})
}

func ensureWireGuardLink() (netlink.Link, error) {
	link, err := netlink.LinkByName(WireGuardDevice)
	if !isAbsent(err) {
		return link, err
	}
	want := &netlink.Wireguard{LinkAttrs: netlink.NewLinkAttrs()}
	want.Name = WireGuardDevice
	err = netlink.LinkAdd(want)
	if errors.Is(err, unix.EOPNOTSUPP) {
		err = errors.New("the kernel has no WireGuard (modprobe wireguard, or boot a kernel with CONFIG_WIREGUARD)")
	}
	return want, err
}

// ensurePortAndKey repairs the device's own settings, and updates d. An existing key stays.
func ensurePortAndKey(d *wgtypes.Device, port int) error {
	if d.ListenPort != port {
		// The peers stay: in a rollout they still have the old port, and learn ours from our packets.
		if err := configureWireGuard(wgtypes.Config{ListenPort: &port}); err != nil {
			const advice = "if another program has it, set kubernetes.wireguardPort on all nodes"
			return fmt.Errorf("UDP port %d: %w (%s)", port, err, advice)
		}
		d.ListenPort = port
	}
	if d.FirewallMark != 0 {
		if err := configureWireGuard(wgtypes.Config{FirewallMark: new(0)}); err != nil {
			return err
		}
	}
	if d.PrivateKey != (wgtypes.Key{}) {
		return nil
	}
	private, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return err
	}
	d.PublicKey = private.PublicKey()
	return configureWireGuard(wgtypes.Config{PrivateKey: &private})
}

func readWireGuard() (*wgtypes.Device, error) {
	client, err := wgctrl.New()
	if err != nil {
		return nil, err
	}
	defer client.Close()
	d, err := client.Device(WireGuardDevice)
	if err != nil {
		return nil, fmt.Errorf("read it as a WireGuard device: %w", err)
	}
	return d, nil
}

func configureWireGuard(c wgtypes.Config) error {
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	return client.ConfigureDevice(WireGuardDevice, c)
}
