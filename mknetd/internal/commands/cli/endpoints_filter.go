package cli

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"path"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/commands/doctor"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// endpointFilter adds the filters that the API lacks.
type endpointFilter struct {
	specapi.Filter
	name, namespace, policy, guest string
	mode                           endpoint.Mode
}

func (f endpointFilter) check() error {
	if _, err := path.Match(f.name, ""); err != nil {
		return fmt.Errorf("--name %q: must be a name, or a pattern such as 'web-*'", f.name)
	}
	if f.guest != "" && f.guest != "yes" && f.guest != "no" {
		return fmt.Errorf("--guest %q: must be yes or no", f.guest)
	}
	if f.mode != "" && !slices.Contains(endpoint.Modes(), f.mode) {
		return fmt.Errorf("--mode %q: must be one of %v", f.mode, endpoint.Modes())
	}
	return nil
}

func (f endpointFilter) selects(ctx context.Context, ep endpoint.Endpoint, facts endpointFacts) bool {
	fits := func(name string) bool {
		ok, _ := path.Match(f.name, name) // check has tried the pattern
		return ok
	}
	switch {
	case !f.Match(ep), f.mode != "" && f.mode != ep.Mode, f.namespace != "" && f.namespace != ep.Pod.Namespace:
		return false
	case f.name != "" && !fits(ep.PodName()) && !fits(wholeName(ep)), f.policy != "" && !facts.hasPolicy(ep, f.policy):
		return false
	case f.guest != "":
		return guestOf(ctx, ep, facts.shim(ctx, ep)) == f.guest
	}
	return true
}

// endpointFacts knows about endpoints what their records do not say.
type endpointFacts struct {
	doctor    *doctor.Input
	client    *client.Client
	documents map[netip.Addr][]string
}

// shim returns the text of the column SHIM.
func (f endpointFacts) shim(ctx context.Context, ep endpoint.Endpoint) string {
	return f.doctor.Shim(ctx, f.client, ep).State
}

func (f endpointFacts) policies(ep endpoint.Endpoint) []string {
	all := slices.DeleteFunc(slices.Clone(f.documents[ep.Address]), func(name string) bool { return !strings.Contains(name, "/") })
	if ep.Policy != "" { // mknetd lists it without a kind
		return append([]string{"own"}, all...)
	}
	return all
}

func (f endpointFacts) policyText(ep endpoint.Endpoint) string {
	return cmp.Or(strings.Join(f.policies(ep), ","), "-")
}

// hasPolicy takes "own", "none", NAME or KIND/NAME.
func (f endpointFacts) hasPolicy(ep endpoint.Endpoint, want string) bool {
	all := f.policies(ep)
	if want == "none" {
		return len(all) == 0
	}
	if kind, name, err := kindAndName([]string{want}); err == nil && name != "" {
		want = string(kind) + "/" + name
	}
	return slices.ContainsFunc(all, func(have string) bool { return have == want || path.Base(have) == want })
}

// guestOf returns "yes", "no", "?", or "-" for a pod. shim is the text of the column SHIM.
func guestOf(ctx context.Context, ep endpoint.Endpoint, shim string) string {
	switch {
	case ep.Mode.IsPod():
		return "-"
	case shim == "connected" || shim == "offline":
		return "yes"
	case shim == "alive" || shim == "hangs" || shim == "unknown":
		return "?"
	case ep.Mode.HasShim():
		return "no"
	}
	ns, err := netns.Find(ctx, ep.Namespace)
	if err != nil {
		return "?"
	}
	defer ns.Close()
	switch link, err := ns.Netlink().LinkByName(ep.ChildLink()); {
	case err != nil:
		return "?"
	case link.Attrs().RawFlags&unix.IFF_LOWER_UP != 0: // a TAP has a carrier while it is open
		return "yes"
	}
	return "no"
}
