package child

import (
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// wantLink runs a job on the instance, and checks by which of its links the child reaches its gateway.
func (r *kerfRun) wantLink(link string, flags ...string) {
	r.t.Helper()
	r.exec("busybox ip route; busybox ping -c1 -W60 $MKNET_GATEWAY", append(flags, "--user", "root")...).ends(0)
	netlab.Contains(r.t, r.read("stdout"), "default via 172.30.", " dev "+link+" ")
	r.leftNothing()
}

func TestKerfDevicesAreChecked(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK7))
	again := func(r *kerfRun, options ...string) *kerfRun { return h.runOn(r.t, h.Create(r.t, r.name, options...)) }

	t.Run("a NIC behind a disk", func(t *testing.T) { h.create(t, "--virtio=blk,net").wantLink("eth0") })
	t.Run("a disk alone, and another link with the name of a NIC", func(t *testing.T) {
		r := h.create(t, "--virtio=blk")
		node.Vnet(t, r.link())
		r.wantLink("mkn0")
	})
	t.Run("--share-network leaves the NIC alone", func(t *testing.T) {
		r := h.create(t, withNIC)
		r.wantLink("mkn0", "--share-network")
		if filters := netlab.Run(t, "tc", "filter", "show", "dev", r.link(), "ingress"); filters != "" {
			t.Errorf("the link has filters:\n%s", filters)
		}
	})
	t.Run("no ring and no NIC", func(t *testing.T) {
		r := h.create(t, "--static").idle().refused("no message ring", "without --static, or with --virtio=net")
		h.shell(t, "kerf delete "+r.name)
		again(r).wantLink("mkn0")
	})
	t.Run("no ring, and a kernel of the user", func(t *testing.T) {
		r := h.create(t, withNIC, "--static")
		h.shell(t, userLoads+r.name+userIdentity+"; kerf start "+r.name)
		r.idle().ends(125, "runs already")
		r.paste(`kerf kill .*`)
		r.left("ready", "load", "start", "kill --force", "unload")
	})
	t.Run("no ring, and --share-network", func(t *testing.T) {
		r := h.create(t, withNIC, "--static")
		command := []string{"-c", "-- busybox true"}
		r.load([]string{"--share-network"}, command).refused("leave out --share-network")
		r.next().idle(command...).ends(0)
		r.left("ready", "load", "start", "unload")
	})
	t.Run("two NICs", func(t *testing.T) {
		r := h.create(t, "--virtio=net,net").idle().refused("second virtio NIC", "--share-network")
		r.next().wantLink("mkn0", "--share-network")
	})
	t.Run("two instances claim one link", func(t *testing.T) {
		owner := h.runOn(t, h.Create(t, "webserver1", withNIC))
		other := h.runOn(t, h.Create(t, "webserver2", withNIC))
		for _, r := range []*kerfRun{owner, other} {
			r.idle().refused("mk-webserver-0", "delete both", "first 9 bytes")
		}
		h.shell(t, "kerf delete webserver1")
		other.next().idle().refused("no link mk-webserver-0").paste(`kerf delete \w+`)
		again(other, withNIC).wantLink("eth0")
	})
	t.Run("kerf's routed form, on a link whose predecessor had a list", func(t *testing.T) {
		r := h.create(t, withNIC)
		list := node.Keys{"entries": []string{"a.test"}}
		old := h.node.AddWorkload(t, "netdev", "old", node.Keys{"device": r.link(), "list": list})
		h.shell(t, "kerf delete "+r.name)
		r = again(r, withNIC+":198.51.100.50").idle().refused("198.51.100.50", "a plain --virtio=net")
		netlab.Must(t, old.CNI(t, h.node, "DEL"))
		r.paste(`kerf delete \w+`)
		again(r, withNIC).wantLink("eth0")
	})
	t.Run("the instance has lost its NIC", func(t *testing.T) {
		r := h.create(t, withNIC)
		h.shell(t, "kerf delete "+r.name)
		again(r).wantLink("mkn0")
	})
	t.Run("no mk_vnet", func(t *testing.T) {
		h.shell(t, "modprobe -r mk_vnet")
		r := h.create(t, withNIC).idle().refused("no link")
		r.paste(`modprobe \w+`)
		r.next().wantLink("eth0")
	})
}
