package kerf

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/u-root/u-root/pkg/dt"

	"mknet/tests/lab/netlab"
)

// virtioIDs has the kinds of --virtio that the mock knows.
var virtioIDs = map[string]uint32{"net": virtioNet, "blk": 2, "console": 3}

// routeScript routes the address $1 to the link $0, for --virtio=net:ADDRESS.
const routeScript = `ip link set "$0" up
sysctl -qw "net.ipv4.conf.$0.forwarding=1" "net.ipv4.conf.$0.proxy_arp=1" "net.ipv4.neigh.$0.proxy_delay=0"
ip route replace "$1" dev "$0"`

func (c *invocation) init() {
	resources := dt.NewNode("resources", dt.WithProperty(dt.PropertyU64("cpus", 4)))
	c.call(Call{Name: "pool", Tree: flatten(branch("", resources))}, "Failed to write baseline")
}

func (c *invocation) create() {
	name := c.flags.Arg(0)
	if c.instance != nil {
		c.fail(statusFailed, "Instance '%s' already exists", name)
		return
	}
	if !c.has("memory") || c.has("cpus") == c.has("cores") {
		c.fail(statusUsage, "create needs --memory, and either --cpus or --cores")
		return
	}
	virtio := branch("virtio")
	routes := map[string]string{}
	for entry := range strings.FieldsFuncSeq(c.option("virtio"), func(r rune) bool { return r == ',' }) {
		index := len(virtio.Children)
		kind, address, isRouted := strings.Cut(entry, ":")
		if _, err := netip.ParseAddr(address); virtioIDs[kind] == 0 || (isRouted && err != nil) {
			c.fail(statusUsage, "Invalid value for --virtio: '%s'", entry)
			return
		}
		id := dt.WithProperty(dt.PropertyU32("device-id", virtioIDs[kind]))
		virtio.Children = append(virtio.Children, dt.NewNode(fmt.Sprintf("%s@%d", kind, index), id))
		if isRouted {
			routes[linkName(name, index)] = address
		}
	}
	resources := branch("resources")
	if len(virtio.Children) > 0 {
		resources.Children = []*dt.Node{virtio}
	}
	request := branch("instance-create", resources)
	if c.host.Release >= MK6 && !c.has("static") {
		ring := dt.WithProperty(dt.Property{Name: "multikernel,ipi-buffer"})
		request.Children = append(request.Children, dt.NewNode("chosen", ring))
	}
	if !c.apply(request) {
		return
	}
	c.say("✓ Created instance '%s'", name)
	for link, address := range routes {
		if _, err := netlab.Try("sh", "-ec", routeScript, link, address); err != nil {
			c.Stderr += fmt.Sprintf("Note: %s is not routed to %s\n", address, link)
		}
	}
}

func (c *invocation) delete() {
	if status := c.instance.Status(); status == "loaded" || status == "active" {
		c.fail(statusFailed, "Cannot delete instance '%s'", c.instance.Name)
		return
	}
	if c.apply(branch("instance-remove")) {
		c.say("✓ Deleted instance '%s'", c.instance.Name)
	}
}

// apply writes an overlay with one operation on the instance, and reports whether the kernel has taken it.
func (c *invocation) apply(operation *dt.Node) bool {
	operation.Update(dt.PropertyString("instance-name", c.flags.Arg(0)))
	fragment := branch("fragment@0", branch("__overlay__", operation))
	fragment.Update(dt.PropertyString("target-path", "/instances"))
	_, errno := c.call(Call{Name: "overlay", Tree: flatten(branch("", fragment))}, "Failed to write overlay")
	return errno == 0
}

func (c *invocation) show() {
	i := c.instance
	c.say("Instance: %s\n  ID:              %d\n  Status:          %s", i.Name, i.ID, i.Status())
	line, err := i.readCmdline()
	if err != nil { // also if only the kexec lock is taken
		return
	}
	if c.host.Release < MK4 {
		line = `"` + line + `"` // as in /proc/kimage
	}
	c.say("\n  Kernel Image:\n    Cmdline         %s", line)
}
