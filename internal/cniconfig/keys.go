package cniconfig

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"

	"github.com/containernetworking/cni/pkg/types"

	"mknet/spec/endpoint"
)

// Key is a key of the network configuration.
type Key struct {
	Name    string
	Default string
	Example string // JSON
	Doc     string // empty: a key of CNI itself
	read    func(*parser, json.RawMessage) error
}

// Keys returns the keys that an operator may set.
func Keys() []Key {
	var own []Key
	for _, k := range keys {
		if k.Doc != "" {
			own = append(own, k)
		}
	}
	return own
}

var keys = []Key{
	{Name: "cniVersion", read: value(func(p *parser) *string { return &p.CNIVersion }, text)},
	{Name: "name", read: value(func(p *parser) *string { return &p.Name }, text)},
	{Name: "type", read: value(func(p *parser) *string { return &p.Type }, text)},
	{
		Name:    "mode",
		Example: `"veth"`,
		Doc:     "`veth` for ordinary pods, `multikernel` for child kernels, `tap` and `netdev` for [micro-VMs](micro-vms.md). Without it, a pod of a cluster gets the mode of its RuntimeClass, and everything else `multikernel`",
		read: value(func(p *parser) *endpoint.Mode { return &p.Mode },
			endpoint.Mode("").Validate().Error(), endpoint.Mode.Validate),
	},
	{
		Name:    "socket",
		Default: "/run/mknetd.sock",
		Example: `"/run/mknetd.sock"`,
		Doc:     "Unix socket of mknetd",
		read:    value(func(p *parser) *string { return &p.Daemon.Address }, text, absolute, socketPath),
	},
	{
		Name:    "daemon-endpoint",
		Example: `"tcp://192.0.2.7:9465"`,
		Doc:     "instead of `socket`: `unix:///PATH`, or `tcp://HOST:PORT` with mutual TLS",
		read:    readDaemon,
	},
	{
		Name:    "tls-ca-file",
		Example: `"/etc/mknetd/ca.crt"`,
		Doc:     "PEM file with the CA of mknetd, for `tcp://`",
		read:    value(func(p *parser) *string { return &p.Daemon.CAFile }, text, absolute),
	},
	{
		Name:    "tls-cert-file",
		Example: `"/etc/mknetd/cni.crt"`,
		Doc:     "PEM file with the certificate of mk-cni",
		read:    value(func(p *parser) *string { return &p.Daemon.Cert }, text, absolute),
	},
	{
		Name:    "tls-key-file",
		Example: `"/etc/mknetd/cni.key"`,
		Doc:     "PEM file with the certificate's private key",
		read:    value(func(p *parser) *string { return &p.Daemon.Key }, text, absolute),
	},
	{
		Name:    "mtu",
		Default: "0",
		Example: `1400`,
		Doc:     "MTU in bytes, from 576 to 65515; 0 takes the key `mtu` of mknetd",
		read:    value(func(p *parser) *int { return &p.Request.MTUBytes }, "must be a whole number of bytes", mtu),
	},
	{
		Name:    "hostAccess",
		Default: "that of mknetd; veth: allow",
		Example: `"deny"`,
		Doc:     "whether the workload may connect to this host",
		read: value(func(p *parser) *endpoint.Access { return &p.Request.HostAccess },
			denyOrAllow, oneOf(endpoint.Deny, endpoint.Allow)),
	},
	{
		Name:    "podAccess",
		Default: "deny",
		Example: `"allow"`,
		Doc:     "whether a child may connect to pods. A connection to a child needs `allow` at both ends. It has no effect between pods",
		read: value(func(p *parser) *endpoint.Access { return &p.Request.PodAccess },
			denyOrAllow, oneOf(endpoint.Deny, endpoint.Allow)),
	},
	{
		Name:    "policy",
		Example: `{"egressDefault": "reject"}`,
		Doc:     "the [initial policy](policy.md#the-policy-of-one-endpoint) of each endpoint, to which `policy remove` returns",
		read:    func(p *parser, raw json.RawMessage) error { return readPolicy(raw, &p.Request.BasePolicy) },
	},
	{
		Name:    "list",
		Example: `{"entries": ["*.example.org", "!x.example.org"]}`,
		Doc:     "the [initial allow list](lists.md#give-a-workload-a-list) of each endpoint. `mode` may be `audit`, `learn` or `none`",
		read:    func(p *parser, raw json.RawMessage) error { return json.Unmarshal(raw, &p.Request.List) },
	},
	{
		Name:    "otherNetworks",
		Default: "false",
		Example: `true`,
		Doc:     "whether a confined pod may use [its other networks](lists.md#a-second-network), which no policy covers",
		read:    value(func(p *parser) *bool { return &p.Request.OtherNetworks }, trueOrFalse),
	},
	{
		Name:    "publishPorts",
		Default: "true",
		Example: `false`,
		Doc:     "whether DNAT rules of this host, such as portmap's, reach the workload",
		read:    value(func(p *parser) *bool { return &p.Request.Publishes }, trueOrFalse),
	},
	{
		Name:    "ipMasq",
		Default: "true",
		Example: `false`,
		Doc:     "whether packets that leave the node get the node's address; always true for child kernels",
		read:    value(func(p *parser) *bool { return &p.Masquerade }, trueOrFalse),
	},
	{
		Name:    "dns",
		Example: `{"nameservers": ["192.0.2.53"]}`,
		Doc:     "`nameservers`, `domain`, `search` and `options`; default: the key `resolver` of mknetd",
		read: value(func(p *parser) *endpoint.DNS { return &p.DNS },
			"must be an object with nameservers, domain, search and options", endpoint.DNS.Validate),
	},
	{
		Name:    "pool",
		Example: `"pods"`,
		Doc:     "the pool of mknetd that gives the address, in veth mode; default: chosen by the pod's namespace",
		read:    value(func(p *parser) *string { return &p.Pool }, text, poolName),
	},
	{
		Name:    "ipam",
		Example: `{"type": "host-local", "subnet": "10.92.0.0/16"}`,
		Doc:     "an IPAM plugin that gives the address, in veth mode",
		read:    readIPAM,
	},
	{
		Name:    "tap",
		Example: `{"name": "tap0", "owner": 123, "group": 123, "queues": 2}`,
		Doc:     "the TAP, in tap mode; default: `tap0` with one queue, for root",
		read: closedObject(func(p *parser) *endpoint.TAP { return &p.TAP },
			"a name and the numbers owner, group and queues"),
	},
	{
		Name:    "guest",
		Example: `{"address": "192.168.241.2/30", "gateway": "192.168.241.1", "mac": "06:00:00:00:00:02", "gatewayMAC": "06:00:00:00:00:01"}`,
		Doc:     "the addresses that all [clones](micro-vms.md#clones) of a snapshot remember, in tap mode",
		read: closedObject(func(p *parser) *endpoint.Guest { return &p.Request.Guest },
			"address (with prefix length), gateway, mac and gatewayMAC, and perhaps address6"),
	},
	{
		Name:    "device",
		Example: `"mk-web-0"`,
		Doc:     "the NIC to borrow from the host, in netdev mode",
		read:    value(func(p *parser) *string { return &p.Request.Device }, text, endpoint.ValidateDeviceName),
	},
	{
		Name:    "dhcp",
		Default: "true",
		Example: `false`,
		Doc:     "whether mknetd replies to the guest's DHCP requests, in tap and netdev mode",
		read:    value(func(p *parser) **bool { return &p.DHCP }, trueOrFalse),
	},
	{
		Name:    "cacheDir",
		Default: DefaultCacheDir,
		Example: `"/srv/mk-cni"`,
		Doc:     "directory with the generation of each attachment",
		read:    value(func(p *parser) *string { return &p.CacheDir }, text, absolute),
	},
	{
		Name:    "log-file",
		Example: `"/var/log/mk-cni.log"`,
		Doc:     "log to this file too",
		read:    value(func(p *parser) *string { return &p.LogFile }, text, absolute),
	},
	{
		Name:    "enable-debug",
		Default: "false",
		Example: `true`,
		Doc:     "log debug messages",
		read:    value(func(p *parser) *bool { return &p.Debug }, trueOrFalse),
	},
	{
		Name:    "ipamLink",
		Example: `"eth1"`,
		Doc:     "a link of the host that the IPAM plugin gets in place of the pod's. The plugin `dhcp` needs it",
		read:    value(func(p *parser) *string { return &p.IPAMLink }, text, endpoint.ValidateDeviceName),
	},
	{Name: "runtimeConfig", read: readRuntime},
	{Name: "args", read: readArgs},
	{Name: "prevResult", read: func(p *parser, raw json.RawMessage) error { p.PrevResult = raw; return nil }},
	{Name: "cni.dev/valid-attachments", read: readAttachments},
	{ // older libcni
		Name: "cni.dev/attachments",
		read: readAttachments,
	},
}

const (
	text        = "must be a string"
	trueOrFalse = "must be true or false"
	denyOrAllow = "must be \"deny\" or \"allow\""
)

// value returns a function that reads a JSON value into a field. It leaves the field
// alone if the value has another type, which is the error wrong, or if a check fails.
func value[T any](field func(*parser) *T, wrong string, checks ...func(T) error) func(*parser, json.RawMessage) error {
	return func(p *parser, raw json.RawMessage) error {
		var v T
		if err := json.Unmarshal(raw, &v); err != nil {
			return errors.New(wrong)
		}
		for _, check := range checks {
			if err := check(v); err != nil {
				return err
			}
		}
		*field(p) = v
		return nil
	}
}

func oneOf[T ~string](a, b T) func(T) error {
	return func(v T) error {
		if v != a && v != b {
			return fmt.Errorf("must be %q or %q", a, b)
		}
		return nil
	}
}

func absolute(path string) error {
	if !filepath.IsAbs(path) || filepath.Clean(path) != path || path == "/" || strings.ContainsRune(path, 0) {
		return errors.New("must be an absolute path without \".\", \"..\" and double slashes")
	}
	return nil
}

// maxSocketPath is the size of sun_path without the final zero byte, unix(7).
const maxSocketPath = 107

func socketPath(path string) error {
	if len(path) > maxSocketPath {
		return fmt.Errorf("has %d bytes, a Unix socket's path has at most %d", len(path), maxSocketPath)
	}
	return nil
}

func mtu(n int) error {
	if n != 0 && endpoint.ValidateMTU(n) != nil {
		return fmt.Errorf("must be from %d to %d bytes", endpoint.MinMTU, endpoint.MaxMTU)
	}
	return nil
}

func poolName(name string) error {
	if bad, ok := errors.AsType[*endpoint.IdentifierError](endpoint.ValidateIdentifier("pool", name)); ok {
		return errors.New(bad.Reason)
	}
	return nil
}

// readArgs notes args.cni.ips (CNI CONVENTIONS). A plugin must ignore all else in args.
func readArgs(p *parser, raw json.RawMessage) error {
	var args struct{ CNI struct{ IPs json.RawMessage } }
	if json.Unmarshal(raw, &args) == nil {
		p.argsIPs = args.CNI.IPs
	}
	return nil
}

func readDaemon(p *parser, raw json.RawMessage) error {
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		return errors.New(text)
	}
	network, addr, ok := strings.Cut(s, "://")
	switch {
	case ok && network == "unix":
		if err := errors.Join(absolute(addr), socketPath(addr)); err != nil {
			return err
		}
	case ok && network == "tcp":
		host, port, err := net.SplitHostPort(addr)
		isPort := port != "" && len(port) <= 5 && strings.Trim(port, "0123456789") == ""
		if err != nil || host == "" || !isPort || len(addr) > 300 || strings.ContainsAny(addr, "/?# \t\r\n") {
			return errors.New("must be tcp://HOST:PORT")
		}
	default:
		return errors.New("must begin with unix:// or tcp://")
	}
	p.Daemon.Network = network
	p.Daemon.Address = addr
	return nil
}

func readIPAM(p *parser, raw json.RawMessage) error {
	var ipam types.IPAM
	if err := json.Unmarshal(raw, &ipam); err != nil {
		return errors.New("must be an object with a \"type\"")
	}
	p.IPAM = raw
	p.IPAMType = ipam.Type
	return nil
}

// readAttachments reads GC's list. If a runtime sends both keys, GC keeps the
// attachments of either.
func readAttachments(p *parser, raw json.RawMessage) error {
	var list []struct{ ContainerID, IfName *string }
	if err := json.Unmarshal(raw, &list); err != nil {
		return errors.New("must be a list of objects with containerID and ifname")
	}
	all := []types.GCAttachment{}
	if p.ValidAttachments != nil {
		all = *p.ValidAttachments
	}
	for i, a := range list {
		if a.ContainerID == nil || a.IfName == nil {
			return fmt.Errorf("item %d lacks containerID or ifname", i)
		}
		all = append(all, types.GCAttachment{ContainerID: *a.ContainerID, IfName: *a.IfName})
	}
	p.ValidAttachments = &all
	return nil
}
