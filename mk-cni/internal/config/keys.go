package config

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
	{"cniVersion", "", "", "", value(func(p *parser) *string { return &p.CNIVersion }, text)},
	{"name", "", "", "", value(func(p *parser) *string { return &p.Name }, text)},
	{"type", "", "", "", value(func(p *parser) *string { return &p.Type }, text)},
	{"mode", "", `"veth"`, "`veth` for ordinary pods, `multikernel` for child kernels, `tap` and `netdev` for [micro-VMs](micro-vms.md). Without it, a pod of a cluster gets the mode of its RuntimeClass, and everything else `multikernel`", value(func(p *parser) *endpoint.Mode { return &p.Mode }, endpoint.Mode("").Validate().Error(), endpoint.Mode.Validate)},
	{"socket", "/run/mknetd.sock", `"/run/mknetd.sock"`, "Unix socket of mknetd", value(func(p *parser) *string { return &p.Daemon.Address }, text, absolute, socketPath)},
	{"daemon-endpoint", "", `"tcp://192.0.2.7:9465"`, "instead of `socket`: `unix:///PATH`, or `tcp://HOST:PORT` with mutual TLS", readDaemon},
	{"tls-ca-file", "", `"/etc/mknetd/ca.crt"`, "PEM file with the CA of mknetd, for `tcp://`", value(func(p *parser) *string { return &p.Daemon.CAFile }, text, absolute)},
	{"tls-cert-file", "", `"/etc/mknetd/cni.crt"`, "PEM file with the certificate of mk-cni", value(func(p *parser) *string { return &p.Daemon.Cert }, text, absolute)},
	{"tls-key-file", "", `"/etc/mknetd/cni.key"`, "PEM file with its key", value(func(p *parser) *string { return &p.Daemon.Key }, text, absolute)},
	{"mtu", "0", `1400`, "MTU in bytes, from 576 to 65515; 0 takes the key `mtu` of mknetd", value(func(p *parser) *int { return &p.MTUBytes }, "must be a whole number of bytes", mtu)},
	{"hostAccess", "that of mknetd; veth: allow", `"deny"`, "whether the workload may connect to this host", value(func(p *parser) *endpoint.Access { return &p.HostAccess }, denyOrAllow, oneOf(endpoint.Deny, endpoint.Allow))},
	{"podAccess", "deny", `"allow"`, "whether a child may connect to pods. A connection to a child needs `allow` at both ends. It has no effect between pods", value(func(p *parser) *endpoint.Access { return &p.PodAccess }, denyOrAllow, oneOf(endpoint.Deny, endpoint.Allow))},
	{"policy", "", `{"egressDefault": "reject"}`, "the [first policy](policy.md#the-policy-of-one-endpoint) of each endpoint, to which `policy remove` returns", func(p *parser, raw json.RawMessage) error { return readPolicy(raw, &p.Policy) }},
	{"publishPorts", "true", `false`, "whether DNAT rules of this host, such as portmap's, reach the workload", value(func(p *parser) *bool { return &p.PublishPorts }, trueOrFalse)},
	{"ipMasq", "true", `false`, "whether packets that leave the node get the node's address; always true for child kernels", value(func(p *parser) *bool { return &p.Masquerade }, trueOrFalse)},
	{"dns", "", `{"nameservers": ["192.0.2.53"]}`, "`nameservers`, `domain`, `search` and `options`; default: the key `resolver` of mknetd", value(func(p *parser) *endpoint.DNS { return &p.DNS }, "must be an object with nameservers, domain, search and options", endpoint.DNS.Validate)},
	{"pool", "", `"pods"`, "the pool of mknetd that gives the address, in veth mode; default: chosen by the pod's namespace", value(func(p *parser) *string { return &p.Pool }, text, poolName)},
	{"ipam", "", `{"type": "host-local", "subnet": "10.92.0.0/16"}`, "an IPAM plugin that gives the address, in veth mode", readIPAM},
	{"tap", "", `{"name": "tap0", "owner": 123, "group": 123, "queues": 2}`, "the TAP, in tap mode; default: `tap0` with one queue, for root", closedObject(func(p *parser) *endpoint.TAP { return &p.TAP }, "a name and the numbers owner, group and queues")},
	{"guest", "", `{"address": "192.168.241.2/30", "gateway": "192.168.241.1", "mac": "06:00:00:00:00:02", "gatewayMAC": "06:00:00:00:00:01"}`, "the addresses that all [clones](micro-vms.md#clones) of a snapshot remember, in tap mode", closedObject(func(p *parser) *endpoint.Guest { return &p.Guest }, "address (with prefix length), gateway, mac and gatewayMAC, and perhaps address6")},
	{"device", "", `"mk-web-0"`, "the NIC to borrow from the host, in netdev mode", value(func(p *parser) *string { return &p.Device }, text, endpoint.ValidateDeviceName)},
	{"dhcp", "true", `false`, "whether mknetd replies to the guest's DHCP requests, in tap and netdev mode", value(func(p *parser) **bool { return &p.DHCP }, trueOrFalse)},
	{"cacheDir", DefaultCacheDir, `"/srv/mk-cni"`, "directory with the generation of each attachment", value(func(p *parser) *string { return &p.CacheDir }, text, absolute)},
	{"log-file", "", `"/var/log/mk-cni.log"`, "log to this file too", value(func(p *parser) *string { return &p.LogFile }, text, absolute)},
	{"enable-debug", "false", `true`, "log more", value(func(p *parser) *bool { return &p.Debug }, trueOrFalse)},
	{"ipamLink", "", "", "", value(func(p *parser) *string { return &p.IPAMLink }, text, endpoint.ValidateDeviceName)}, // release 0.1
	{"runtimeConfig", "", "", "", readRuntime},
	{"args", "", "", "", readArgs},
	{"prevResult", "", "", "", func(p *parser, raw json.RawMessage) error { p.PrevResult = raw; return nil }},
	{"cni.dev/valid-attachments", "", "", "", readAttachments},
	{"cni.dev/attachments", "", "", "", readAttachments}, // older libcni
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
		if err != nil || host == "" || port == "" || len(port) > 5 || strings.Trim(port, "0123456789") != "" || len(addr) > 300 || strings.ContainsAny(addr, "/?# \t\r\n") {
			return errors.New("must be tcp://HOST:PORT")
		}
	default:
		return errors.New("must begin with unix:// or tcp://")
	}
	p.Daemon.Network, p.Daemon.Address = network, addr
	return nil
}

func readIPAM(p *parser, raw json.RawMessage) error {
	var ipam types.IPAM
	if err := json.Unmarshal(raw, &ipam); err != nil {
		return errors.New("must be an object with a \"type\"")
	}
	p.IPAM, p.IPAMType = raw, ipam.Type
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
