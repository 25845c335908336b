package containers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containernetworking/cni/pkg/invoke"

	"mknet/spec/endpoint"
)

// portmapTime bounds how long a hanging iptables holds up other containers. dockerd would wait for ever.
const portmapTime = 25 * time.Second

// portmap calls that CNI plugin for one member, because package host follows its rules already.
// It is a copy of the member's facts, so it needs no lock.
type portmap struct {
	endpoint.Attachment
	netns     string
	addresses []netip.Addr
	ports     []port
	hasProxy  bool
}

func (m *member) portmap() portmap {
	p := portmap{Attachment: m.Attachment, netns: m.Netns, ports: m.Ports, hasProxy: m.ofDocker()}
	for _, a := range m.addresses() {
		p.addresses = append(p.addresses, a.Address.Addr())
	}
	return p
}

// add may be repeated.
func (p portmap) add(ctx context.Context) error {
	program, err := findPortmap()
	if err != nil {
		return err
	}
	return p.run(ctx, program, invoke.Args{Command: "ADD", NetNS: p.netns})
}

func (p portmap) remove(ctx context.Context) error {
	if program, err := findPortmap(); err == nil { // else it has made no rules
		return p.run(ctx, program, invoke.Args{Command: "DEL"})
	}
	return nil
}

func findPortmap() (string, error) {
	dirs := append(filepath.SplitList(os.Getenv("CNI_PATH")), "/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")
	if self, err := os.Executable(); err == nil {
		dirs = append(dirs, filepath.Dir(self))
	}
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return !filepath.IsAbs(dir) })
	program, err := invoke.FindInPath("portmap", dirs)
	if err != nil {
		return "", fmt.Errorf("a published port needs the package containernetworking-plugins: %w", err)
	}
	return program, nil
}

func (p portmap) config() ([]byte, error) {
	var ips []map[string]netip.Prefix
	for _, a := range p.addresses {
		ips = append(ips, map[string]netip.Prefix{"address": netip.PrefixFrom(a, a.BitLen())})
	}
	config := map[string]any{
		"cniVersion": "1.0.0", "name": p.Network, "type": "portmap",
		"runtimeConfig": map[string]any{"portMappings": p.ports},
		"prevResult":    map[string]any{"cniVersion": "1.0.0", "ips": ips},
	}
	if p.hasProxy { // it serves these clients, because the kernel routes no reply to them
		config["conditionsV6"] = []string{"!", "-d", "::1", "!", "-s", "fe80::/10"}
	}
	return json.Marshal(config)
}

func (p portmap) run(ctx context.Context, program string, args invoke.Args) error {
	config, err := p.config()
	if err != nil {
		return err
	}
	tooSlow := fmt.Errorf("has not finished in %s: the host is too busy for %d published ports", portmapTime, len(p.ports))
	ctx, cancel := context.WithTimeoutCause(ctx, portmapTime, tooSlow)
	defer cancel()
	args.ContainerID = p.ContainerID
	args.IfName = p.IfName
	args.Path = filepath.Dir(program)
	if err := invoke.ExecPluginWithoutResult(ctx, program, config, &args, nil); err != nil {
		return fmt.Errorf("%s %s: %w", program, args.Command, cmp.Or(context.Cause(ctx), err))
	}
	return nil
}
