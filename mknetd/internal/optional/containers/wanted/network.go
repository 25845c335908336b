package wanted

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"mknet/spec/endpoint"
)

// Network is what a user has given to `network create`.
type Network struct {
	Subnets  []netip.Prefix // the addresses of siblings
	Internal bool
	Options  map[string]string // only those of lists
	ListFile string            `json:",omitempty"` // of the option list. Options has its entries, if it has existed

	linkOptions
}

const (
	DockerOption  = "com.docker.network."
	BridgeOption  = DockerOption + "bridge."
	prefixOption  = DockerOption + "container_iface_prefix"
	MtuOption     = DockerOption + "driver.mtu"
	BindingOption = BridgeOption + "host_binding_ipv4"

	podmanMetric = 100 // of a bridge's default route, unless the option metric is set
)

// linkOptions are the options of the engines' bridges that mknet follows too.
type linkOptions struct {
	MTUBytes   int    `json:",omitempty"` // 0: as for other endpoints
	LinkPrefix string `json:",omitempty"` // only in Docker
	HostIP     string `json:",omitempty"` // only in Docker: of the published ports that name none

	Priority int `json:"-"` // only in podman, from the option metric
}

// Prefix is not eth by default, because Docker would also give eth0 to a link of its own.
func (o linkOptions) Prefix() string { return cmp.Or(o.LinkPrefix, "mk") }

// fixedOption is an option of a bridge in which mknet has no choice.
type fixedOption struct {
	value  string // that describes mknet; empty: none does
	advice string
}

const (
	AboutBridge = "mknet routes each container and makes no bridge, so leave it out"
	aboutNAT    = "mknet always uses NAT, so leave it out, and publish the ports that others need"
	aboutSource = "the host's routes choose the source address, so leave it out"
)

var fixedOptions = map[string]fixedOption{
	BridgeOption + "default_bridge":          {"false", AboutBridge},
	BridgeOption + "enable_icc":              {"true", "siblings always reach each other, so give each container a network of its own"},
	BridgeOption + "enable_ip_masquerade":    {"true", aboutNAT},
	BridgeOption + "gateway_mode_ipv4":       {"nat", aboutNAT},
	BridgeOption + "gateway_mode_ipv6":       {"nat", aboutNAT},
	BridgeOption + "inhibit_ipv4":            {"false", AboutBridge},
	BridgeOption + "name":                    {"", AboutBridge + ", and name the subnet in your firewall rules"},
	BridgeOption + "trusted_host_interfaces": {"", aboutNAT},
	DockerOption + "host_ipv4":               {"", aboutSource},
	DockerOption + "host_ipv6":               {"", aboutSource},

	"isolate":          {"false", "give the network a list, which closes it to other networks"},
	"mode":             {"managed", AboutBridge},
	"no_default_route": {"false", "make the network internal, or give it a higher metric"},
	"vlan":             {"", AboutBridge},
	"vrf":              {"", AboutBridge},
}

func (o fixedOption) check(value string) error {
	if truth, err := strconv.ParseBool(value); err == nil { // as the engines read it
		value = strconv.FormatBool(truth)
	}
	if value != o.value {
		return errors.New(o.advice)
	}
	return nil
}

// dockerdOptions need no driver, because dockerd acts on them.
var dockerdOptions = []string{
	DockerOption + "enable_ipv4", DockerOption + "enable_ipv6",
	DockerOption + "advertise_addr_nmsgs", DockerOption + "advertise_addr_ms",
}

var errOptionOfList = errors.New("is no option of a bridge")

// SetOptions leaves only the options of lists in n.Options. Unknown keys count as such, so that
// a misspelled list is refused. Set the subnets first.
func (n *Network) SetOptions(options map[string]string, ofDocker bool) (faults error) {
	n.Options = map[string]string{}
	for _, key := range slices.Sorted(maps.Keys(options)) {
		err := n.setOption(key, strings.TrimSpace(options[key]), ofDocker)
		if errors.Is(err, errOptionOfList) {
			n.Options[key] = options[key]
		} else if err != nil {
			faults = errors.Join(faults, fmt.Errorf("option %s=%.80q: %w", key, options[key], err))
		}
	}
	return faults
}

func (n *Network) setOption(key, value string, ofDocker bool) error {
	if fixed, ok := fixedOptions[key]; ok {
		return fixed.check(value)
	}
	switch {
	case key == optionList:
		n.ListFile = value
		return checkListPath(value)
	case key == "mtu", key == MtuOption:
		return n.setMTU(value)
	case key == BindingOption && value == "0.0.0.0": // the default, which includes IPv6
		return nil
	case key == BindingOption && ofDocker:
		n.HostIP = value
		_, err := netip.ParseAddr(value)
		return err
	case key == BindingOption:
		return errors.New("name the address in each port, as in -p 127.0.0.1:8080:80")
	case key == prefixOption && ofDocker:
		n.LinkPrefix = value
		return endpoint.ValidateIfName(n.Prefix() + "0")
	case key == prefixOption:
		return errors.New("podman names the link, so use --network NETWORK:interface_name=NAME")
	case key == "metric" && ofDocker:
		return errors.New("in Docker, give the container's network a gw-priority")
	case key == "metric":
		metric, err := strconv.ParseUint(value, 10, 31)
		if err != nil {
			return errors.New("want a number, such as 100")
		}
		n.Priority = podmanMetric - int(metric)
		return nil
	case ofDocker && slices.Contains(dockerdOptions, key):
		return nil
	}
	return errOptionOfList
}

func (n *Network) setMTU(value string) error {
	least := endpoint.MinMTU
	if slices.ContainsFunc(n.Subnets, func(p netip.Prefix) bool { return p.Addr().Is6() }) {
		least = endpoint.MinMTU6
	}
	mtu, err := strconv.Atoi(value)
	if err != nil || (mtu != 0 && (mtu < least || mtu > endpoint.MaxMTU)) {
		return fmt.Errorf("want a number of bytes from %d to %d", least, endpoint.MaxMTU)
	}
	if n.MTUBytes != 0 && n.MTUBytes != mtu {
		return fmt.Errorf("another option sets the MTU to %d, so leave out one of the two", n.MTUBytes)
	}
	n.MTUBytes = mtu
	return nil
}
