package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nldump"
	"mknet/internal/text/lazyre"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// listHost returns a line for each object of the host's network.
func listHost(ctx context.Context, daemon api.DaemonConfig) ([]string, error) {
	objects, err := listObjects(&netlink.Handle{})
	if err != nil {
		return nil, err
	}
	programs := []string{"iptables"}
	if daemon.ChildPool6.IsValid() {
		programs = append(programs, "ip6tables")
	}
	for _, program := range programs {
		save, err := exec.LookPath(program + "-" + daemon.Firewall + "-save")
		if err != nil {
			save = program + "-save"
		}
		rules, err := savedRules(ctx, save)
		if err != nil {
			return nil, err
		}
		for rule := range strings.Lines(rules) {
			switch rule[0] {
			case ':': // a chain, before its policy and its counters
				objects = append(objects, program+" "+strings.Fields(rule)[0])
			case '-':
				objects = append(objects, program+" "+strings.TrimSpace(rule))
			}
		}
	}
	return objects, nil
}

// savedRules returns the output of iptables-save, or of a program like it.
func savedRules(ctx context.Context, program string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var complaint strings.Builder
	cmd := exec.CommandContext(ctx, program)
	cmd.Stderr = &complaint
	cmd.WaitDelay = 5 * time.Second // for pipes that stay open
	rules, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.Join(strings.Fields(complaint.String()), " "))
	}
	return string(rules), nil
}

// listObjects returns a line for each link, address, route and routing rule of a namespace.
func listObjects(h *netlink.Handle) (objects []string, err error) {
	links, linksErr := nldump.Retry(h.LinkList)
	names := map[int]string{}
	for _, link := range links {
		names[link.Attrs().Index] = link.Attrs().Name
		objects = append(objects, "link "+link.Attrs().Name)
	}
	addresses, addressesErr := nldump.Retry(func() ([]netlink.Addr, error) { return h.AddrList(nil, unix.AF_UNSPEC) })
	for _, a := range addresses {
		objects = append(objects, fmt.Sprintf("address %s dev %s", a.IPNet, names[a.LinkIndex]))
	}
	routes, routesErr := nldump.Retry(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(unix.AF_UNSPEC, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	for _, r := range routes {
		objects = append(objects, fmt.Sprintf("route %s table %d dev %s", r.Dst, r.Table, cmp.Or(names[r.LinkIndex], "none")))
	}
	rules, rulesErr := nldump.Retry(func() ([]netlink.Rule, error) { return h.RuleList(unix.AF_UNSPEC) })
	for _, r := range rules {
		objects = append(objects, strings.TrimSpace(fmt.Sprintln(r, r.IifName, r.OifName)))
	}
	return objects, errors.Join(linksErr, addressesErr, routesErr, rulesErr)
}

// generationName matches the digits of a generation in the name of a link, in that of a chain, and in a comment.
var generationName = lazyre.New(
	`(?:` + endpoint.HostLinkPrefix + `|` + endpoint.ChainPrefix + `|"mknet )([0-9a-f]{11})`)

// ownerOf returns the host link of the endpoint that an object is named after, or "".
func ownerOf(object string) string {
	found := generationName().FindStringSubmatch(object)
	if found == nil {
		return ""
	}
	return endpoint.HostLinkPrefix + found[1]
}

// hasAddress reports whether an object has one of the endpoint's addresses, or its subnet.
func hasAddress(object string, ep endpoint.Endpoint) bool {
	ours := append(ep.Addresses(), ep.Gateway, ep.TransitHost, ep.TransitPeer)
	for word := range strings.FieldsSeq(object) {
		text, _, _ := strings.Cut(word, "/")
		address, err := netip.ParseAddr(text)
		if err == nil && (slices.Contains(ours, address) || word == ep.Subnet.String()) {
			return true
		}
	}
	return false
}
