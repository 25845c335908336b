package child

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"mknet/internal/child/launchers"
	"mknet/internal/linux/nldump"
	"mknet/internal/text/quote"
)

// findNIC returns the link that the child's endpoint must borrow, or "". It refuses each device that the child's list
// could not cover.
func (k *Kerf) findNIC(requests map[instance]request, options []string) (link string, err error) {
	// The device tree names the vendor of each PCI device, but not its class (dtc/parser.py of kerf).
	tree, err := k.instance.read("device_tree")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", fmt.Errorf("look for a NIC of the instance: %w", err)
	}
	own := requests[k.instance]
	switch {
	case strings.Contains(tree, "vendor-id\x00"):
		return "", errors.New("the instance has a PCI device, and a NIC would bypass the child's allow list\n" +
			"  -> create the instance without --devices, or accept the device with --share-network")
	case len(own.unknownID) > 0:
		return "", refuseNIC(fmt.Sprint("the instance's virtio device with the ID ", own.unknownID[0]))
	case len(own.links) > 1:
		return "", refuseNIC("the instance's second virtio NIC")
	case len(own.links) == 0:
		if source := launchers.KerfLoad(options).NIC(); source != "" {
			return "", refuseNIC(source)
		}
		return "", nil
	}
	link = own.links[0]
	for other, r := range requests {
		if other != k.instance && slices.Contains(r.links, link) {
			return "", fmt.Errorf("the NICs of the instances %s and %s need the same link %s, and only one of them has it\n"+
				"  -> delete both, and create them with names that differ in their first 9 bytes",
				quote.Word(string(k.instance)), quote.Word(string(other)), link)
		}
	}
	return link, k.checkLink(link)
}

// checkLink names the two usual reasons why mknetd cannot borrow the link of a NIC.
func (k *Kerf) checkLink(name string) error {
	again := fmt.Sprintf("run kerf delete %s, and repeat kerf create with a plain --virtio=net",
		quote.Word(string(k.instance)))
	link, err := netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return fmt.Errorf("the instance has a NIC, but the host has no link %s for it\n"+
			"  -> modprobe mk_vnet\n  -> if that module is loaded, %s", name, again)
	}
	if err != nil {
		return fmt.Errorf("look up the link %s: %w", name, err)
	}
	routes, err := nldump.Retry(func() ([]netlink.Route, error) { return netlink.RouteList(link, netlink.FAMILY_V4) })
	if err != nil {
		return fmt.Errorf("list the routes of %s: %w", name, err)
	}
	if len(routes) > 0 {
		return fmt.Errorf("the host routes %s to the instance's NIC, past any list, as after --virtio=net:ADDRESS\n"+
			"  -> %s. mknet then gives the child an address, and -p publishes its ports", routes[0].Dst, again)
	}
	return nil
}

// chooseSession gives up the agent's session if the child cannot have one. That works only with a NIC.
func (k *Kerf) chooseSession(cfg KerfConfig, hasAgent bool) error {
	const noRing = "the instance has no message ring (kerf create --static)"
	switch {
	case !k.hasRing && cfg.Share.Network:
		return errors.New(noRing + ", so mknet can give the child a network only on its NIC\n" +
			"  -> leave out --share-network, or create the instance without --static")
	case !k.hasRing && k.nic == "":
		return errors.New(noRing + ", so the child has no vsock and no network\n" +
			"  -> create the instance without --static, or with --virtio=net")
	case !k.hasRing && cfg.HasJob:
		return errors.New(noRing + ", so no job can reach the child\n" +
			"  -> create the instance without --static, or put the command into the initramfs")
	case !k.hasRing:
		k.warnings = append(k.warnings, noRing+", so the child has no console, "+withoutSession)
		k.agent = Agent{absent: true}
	case k.nic != "" && !hasAgent && !cfg.HasJob: // an unchanged image
		k.warnings = append(k.warnings, "the child has no mk-agent, so "+withoutSession)
		k.agent = Agent{absent: true}
	}
	return nil
}
