package api

import (
	"cmp"
	"encoding/hex"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"

	"mknet/spec/endpoint"
)

// The Validate methods check a request by itself, before mknetd acts on it. They do not
// look at the state of the host.

const (
	maxPathBytes = 4095  // PATH_MAX of Linux without the closing NUL
	maxGC        = 32768 // attachments in one GC: twice the endpoints of the default pool
	maxRoutes    = 64    // routes from an IPAM plugin
)

// Validate does not check whether the request has a namespace.
func (r CreateRequest) Validate() error {
	err := cmp.Or(
		r.Attachment.Validate(), validatePath(r.NetnsPath), endpoint.ValidateMTU(r.MTUBytes), r.DNS.Validate(),
		validateAccess("hostAccess", r.HostAccess), validateAccess("podAccess", r.PodAccess), validatePod(r.Pod),
	)
	if err == nil && r.RequestID != "" {
		err = endpoint.ValidateIdentifier("requestID", r.RequestID)
	}
	if err != nil {
		return err
	}
	if r.Address.IsValid() && (!r.Address.Is4() || r.Address.IsUnspecified()) {
		return Errorf(InvalidArgument, "address %s: must be an IPv4 address", r.Address)
	}
	if err := r.validateIPv6(); err != nil {
		return err
	}
	if err := r.Mode.Validate(); err != nil && r.Mode != "" {
		return Errorf(InvalidArgument, "mode %.64q: %v", r.Mode, err)
	}
	if err := r.validateGuest(); err != nil {
		return err
	}
	if r.Mode.IsChild() {
		if !r.MAC.IsZero() && !r.Mode.HasNIC() || r.IPMasq || r.Pool != "" || r.Lease != "" || r.IPAM != nil {
			return Errorf(InvalidArgument, "mac, ipMasq, pool, lease and ipam are for mode \"veth\"")
		}
		return nil
	}
	switch {
	case r.Pool != "" && r.Lease != "", r.IPAM != nil && (r.Pool != "" || r.Lease != ""):
		return Errorf(InvalidArgument, "give only one of pool, lease and ipam")
	case r.IPAM != nil:
		return r.IPAM.validate(endpoint.IPv4)
	}
	return nil
}

// IPv6Alone is the reason why mknet refuses an endpoint without an IPv4 address.
const IPv6Alone = "mknet does not support IPv6 alone: add an IPv4 range"

func (r CreateRequest) validateIPv6() error {
	if err := endpoint.ValidateAddress6(r.Address6); err != nil && r.Address6.IsValid() {
		return Errorf(InvalidArgument, "address6 %v", err)
	}
	switch {
	case r.IPAM6 == nil:
		return nil
	case r.IPAM == nil:
		return Errorf(InvalidArgument, "ipam6 needs ipam, because "+IPv6Alone)
	}
	return r.IPAM6.validate(endpoint.IPv6)
}

// Router returns the gateway. If the plugin gave none, it is the first address of the
// subnet.
func (r *IPAMResult) Router() netip.Addr {
	if r.Gateway.IsValid() {
		return r.Gateway
	}
	return endpoint.FirstAddress(r.Address)
}

func (r *IPAMResult) validate(f endpoint.Family) error {
	if err := endpoint.ValidateIdentifier("ipam type", r.Type); err != nil {
		return err
	}
	bad := func(format string, args ...any) error {
		return Errorf(InvalidArgument, "ipam %s: "+format, append([]any{r.Type}, args...)...)
	}
	routes := slices.Clone(r.Routes)
	for _, tuned := range r.TunedRoutes {
		routes = append(routes, tuned.Dst)
	}
	switch {
	case !r.Address.IsValid() || endpoint.FamilyOf(r.Address.Addr()) != f:
		return bad("address %q: must be %s with a prefix length", r.Address, f)
	case !r.Address.Addr().IsGlobalUnicast(), f == endpoint.IPv6 && !endpoint.IsHost6(r.Address.Addr()):
		return bad("address %s: a host cannot have it", r.Address)
	case r.Address.Bits() < 8:
		return bad("address %s: is in a subnet larger than a /8", r.Address)
	case len(routes) > maxRoutes:
		return bad("has %d routes, at most %d are allowed", len(routes), maxRoutes)
	case !r.Gateway.IsValid() && r.Address.Addr().BitLen()-r.Address.Bits() < 2:
		return bad("gives no gateway, and none follows from address %s", r.Address)
	}
	gateway := r.Router()
	if err := endpoint.ValidateGateway(r.Address, gateway); err != nil {
		return bad("%v", err)
	}
	if gateway == r.Address.Addr() {
		return bad("address %s is also the gateway", gateway)
	}
	for _, route := range routes {
		if !route.IsValid() || endpoint.FamilyOf(route.Addr()) != f || route.Addr().Is4In6() {
			return bad("route %q: must be %s", route, f)
		}
	}
	return nil
}

func validateAccess(key string, a endpoint.Access) error {
	if a != "" && a != endpoint.Allow && a != endpoint.Deny {
		return Errorf(InvalidArgument, "%s %.64q: must be %q or %q", key, a, endpoint.Allow, endpoint.Deny)
	}
	return nil
}

// validatePod limits the names of a pod, because they go into logs. A DNS name has at most
// 253 characters (RFC 1123).
func validatePod(p endpoint.Pod) error {
	for _, f := range [][2]string{{"namespace", p.Namespace}, {"name", p.Name}, {"uid", p.UID}} {
		if len(f[1]) > 253 || strings.ContainsFunc(f[1], func(r rune) bool { return r <= ' ' || r > '~' }) {
			return Errorf(InvalidArgument, "pod %s %.64q: must be printable ASCII without white space, at most 253 bytes", f[0], f[1])
		}
	}
	return nil
}

func validatePath(p string) error {
	if p != "" && (len(p) > maxPathBytes || strings.ContainsRune(p, 0) || !filepath.IsAbs(p)) {
		return Errorf(InvalidArgument, "netnsPath %.64q: must be an absolute path of at most %d bytes", p, maxPathBytes)
	}
	return nil
}

// Validate checks the fields that are set.
func (s Selector) Validate() error {
	if s.Attachment != (endpoint.Attachment{}) {
		if err := s.Attachment.Validate(); err != nil {
			return err
		}
	}
	if n := s.Namespace; n != nil {
		if n.Cookie == 0 {
			return Errorf(InvalidArgument, "namespace: needs bootID and cookie")
		}
		if err := endpoint.ValidateIdentifier("namespace bootID", n.BootID); err != nil {
			return err
		}
	}
	return validatePath(s.NetnsPath)
}

// Validate requires a generation or an attachment.
func (r DeleteRequest) Validate() error {
	if err := r.Selector.Validate(); err != nil {
		return err
	}
	if r.Generation.IsZero() && r.Attachment == (endpoint.Attachment{}) {
		return Errorf(InvalidArgument, "the endpoint is not named: give a generation or an attachment (network, containerID, ifName); a namespace alone does not name it")
	}
	return nil
}

func (r BindRequest) Validate() error { return cmp.Or(r.Selector.Validate(), r.Sandbox.Validate()) }

func (r AttachRequest) Validate() error {
	if err := r.Sandbox.Validate(); err != nil {
		return err
	}
	if nonce, err := hex.DecodeString(r.Nonce); err != nil || len(nonce) != 16 {
		return Errorf(InvalidArgument, "nonce: must be the 32 hexadecimal digits that bind returned")
	}
	if r.Queues < 1 || r.Queues > MaxQueues {
		return Errorf(InvalidArgument, "queues %d: must be 1 to %d", r.Queues, MaxQueues)
	}
	return nil
}

// Validate refuses a namespace and modes without a shim.
func (r ProvisionRequest) Validate() error {
	switch err := cmp.Or(r.CreateRequest.Validate(), r.Sandbox.Validate()); {
	case err != nil:
		return err
	case r.NetnsPath != "":
		return Errorf(InvalidArgument, "netnsPath: mknetd makes the namespace itself, leave it out")
	case r.Mode != "" && !r.Mode.HasShim():
		return Errorf(InvalidArgument, "mode %q: only a multikernel endpoint can be provisioned", r.Mode)
	}
	return nil
}

// Validate requires a generation and a sandbox.
func (r ReleaseRequest) Validate() error {
	if r.Generation.IsZero() {
		return Errorf(InvalidArgument, "generation: must not be empty")
	}
	return r.Sandbox.Validate()
}

func (r GCRequest) Validate() error {
	if err := endpoint.ValidateIdentifier("network", r.Network); err != nil || r.Valid == nil {
		return err
	}
	if n := len(*r.Valid); n > maxGC {
		return Errorf(InvalidArgument, "validAttachments: has %d entries, at most %d are allowed", n, maxGC)
	}
	// Do not check interface names here: the list may have attachments of other plugins.
	for _, a := range *r.Valid {
		if a.ContainerID == "" || a.IfName == "" {
			return Errorf(InvalidArgument, "validAttachments: every entry needs containerID and ifName")
		}
	}
	return nil
}

func (r CountersReport) Validate() error { return cmp.Or(r.Sandbox.Validate(), r.Counters.Validate()) }

func (r LeaseRequest) Validate() error { return validatePod(r.Pod) }
