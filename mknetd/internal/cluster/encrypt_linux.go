package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

// drainTime is how long an unused peer stays, for the packets that are on their way.
const drainTime = 3 * time.Second

// wireGuard keeps the WireGuard device. Its fields only pace the work: a restart needs none of them.
type wireGuard struct {
	unused  map[wgtypes.Key]time.Time // peers of the device, and since when
	waiting bool                      // for a handshake, a trial or the device
	changed time.Time                 // when a peer last came or became unused
}

// update makes the device agree with the nodes of t. Its result is valid after an error too.
// With "prefer", a node without a working device goes on in clear, so that is no error.
func (w *wireGuard) update(ctx context.Context, cfg Config, t topology, under underlay) (encryption, error) {
	if !cfg.encrypts() {
		return w.retire(t.Others)
	}
	e := encryption{
		Port: cfg.WireGuardPort, Required: cfg.Encrypt == encryptRequire, Obstacles: map[string]obstacle{},
		HeaderBytes: wireHeaderBytes, hops: map[netip.Addr]hop{},
	}
	d, err := ensureWire(t.Self, under, e.Port)
	var peers []wirePeer
	if err == nil {
		peers = planPeers(d.PublicKey, d.Peers, t.Others)
		err = w.setPeers(d, peers)
	}
	if err == nil && !e.Required {
		err = tryPeers(ctx, t, under, d.link.Attrs().Index, peers)
	}
	if w.waiting = err != nil; err != nil {
		e.Fault = wireDevice + ": " + err.Error()
		for _, m := range t.Others {
			e.Obstacles[m.Name] = noDevice
		}
		if e.Required {
			return e, fmt.Errorf("kubernetes.encrypt is require: %s: %w", wireDevice, err)
		}
		return e, nil
	}
	e.key = d.PublicKey.String()
	for _, p := range peers {
		if p.obstacle != "" {
			e.Obstacles[p.Name] = p.obstacle
			w.waiting = w.waiting || p.public != wgtypes.Key{}
		}
		// Under "require" WireGuard gets all packets. It queues them until a handshake, and the former
		// peer bridges the time in which a Node lacks its key.
		if _, taken := e.hops[p.Addr]; p.obstacle == "" || e.Required && (!taken || p.obstacle == noHandshake) {
			e.hops[p.Addr] = hop{p.tunnelAddr(), d.link.Attrs().Index}
		}
	}
	return e, nil
}

// retire removes the device of an earlier configuration, once no node can still send to it. A node
// has stopped if it has withdrawn its key, or if it no longer renews the session.
func (w *wireGuard) retire(others []machine) (encryption, error) {
	link, err := netlink.LinkByName(wireDevice)
	if errors.As(err, new(netlink.LinkNotFoundError)) || err == nil && link.Attrs().Flags&net.FlagUp == 0 {
		w.unused = nil
		return encryption{}, nil
	}
	d := wire{link: link}
	if err == nil {
		err = d.read()
	}
	if err != nil {
		return encryption{}, fmt.Errorf("%s: %w", wireDevice, err)
	}
	if len(d.Peers) == 0 {
		return encryption{}, removeLink(wireDevice)
	}
	senders := slices.DeleteFunc(planPeers(d.PublicKey, d.Peers, others), func(p wirePeer) bool { return p.obstacle != "" })
	return encryption{Port: d.ListenPort}, w.setPeers(d, senders)
}

// setPeers adds and repairs these peers, and removes the others after drainTime.
func (w *wireGuard) setPeers(d wire, peers []wirePeer) error {
	var changes []wgtypes.PeerConfig
	now, unused := time.Now(), map[wgtypes.Key]time.Time{}
	for _, p := range d.Peers {
		unused[p.PublicKey] = cmp.Or(w.unused[p.PublicKey], now)
	}
	for _, p := range peers {
		delete(unused, p.public)
		if key, alive := p.formerKey(d.Peers); alive {
			delete(unused, key)
		}
		if c, needed := p.change(d.ListenPort); needed && p.public != (wgtypes.Key{}) {
			changes = append(changes, c)
		}
	}
	for key, since := range unused {
		if now.Sub(since) >= drainTime {
			changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
		}
	}
	if w.unused = unused; len(changes)+len(unused) > 0 || w.changed.IsZero() {
		w.changed = now
	}
	if len(changes) == 0 {
		return nil
	}
	return configureWire(wgtypes.Config{Peers: changes})
}

// wire is the WireGuard device as it was last read.
type wire struct {
	*wgtypes.Device
	link netlink.Link
}

func (d *wire) read() error {
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	if d.Device, err = client.Device(wireDevice); err != nil {
		return fmt.Errorf("read it as a WireGuard device: %w", err)
	}
	return nil
}

func configureWire(c wgtypes.Config) error {
	client, err := wgctrl.New()
	if err != nil {
		return err
	}
	defer client.Close()
	return client.ConfigureDevice(wireDevice, c)
}

// ensureWire makes the device, with a key and without peers. It keeps an existing key.
func ensureWire(self machine, under underlay, port int) (d wire, err error) {
	if d.link, err = netlink.LinkByName(wireDevice); errors.As(err, new(netlink.LinkNotFoundError)) {
		want := &netlink.Wireguard{LinkAttrs: netlink.NewLinkAttrs()}
		want.Name = wireDevice
		d.link, err = want, netlink.LinkAdd(want)
	}
	if errors.Is(err, unix.EOPNOTSUPP) {
		return d, errors.New("the kernel has no WireGuard (modprobe wireguard, or boot a kernel with CONFIG_WIREGUARD)")
	}
	if err == nil {
		err = d.read()
	}
	if err == nil {
		// No route leads here, so a strict reverse path filter would drop all. Even the loose one needs an address.
		err = errors.Join(setSysctls(wireDevice, [][3]string{{"ipv4", "rp_filter", "2"}, {"ipv6", "disable_ipv6", "1"}}),
			setMTU(d.link, under.mtuBytes-wireHeaderBytes), raise(d.link, []netip.Prefix{self.Range}))
	}
	if err == nil && d.ListenPort != port {
		// The peers have the old port too.
		if err = configureWire(wgtypes.Config{ListenPort: &port, ReplacePeers: true}); err != nil {
			return d, fmt.Errorf("UDP port %d: %w (if another program has it, set kubernetes.wireguardPort on all nodes)", port, err)
		}
		d.ListenPort, d.Peers = port, nil
	}
	if err == nil && d.FirewallMark != 0 {
		err = configureWire(wgtypes.Config{FirewallMark: new(0)})
	}
	if err != nil || d.PrivateKey != (wgtypes.Key{}) {
		return d, err
	}
	private, err := wgtypes.GeneratePrivateKey()
	if err != nil {
		return d, err
	}
	d.PublicKey = private.PublicKey()
	return d, configureWire(wgtypes.Config{PrivateKey: &private})
}
