package podman

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/optional/containers/calls"
	"mknet/mknetd/internal/optional/containers/wanted"
)

// networkDir is the only way to podman's other networks, because it holds their lock during a call.
const networkDir = "/etc/containers/networks"

// networkFile is a network as podman stores it.
type networkFile struct {
	podmanNetwork
	Driver  string
	Created time.Time
	path    string
}

// readNetworkFiles skips damaged files, as podman does.
func readNetworkFiles() (all []networkFile) {
	paths, _ := filepath.Glob(networkDir + "/*.json") // the pattern is valid
	for _, path := range paths {
		file := networkFile{path: path}
		if text, err := os.ReadFile(path); err == nil && json.Unmarshal(text, &file) == nil {
			all = append(all, file)
		}
	}
	return all
}

// Subnets has those of all drivers. A network without a running container has no address on the host.
func Subnets() (used []links.Range) {
	for _, file := range readNetworkFiles() {
		for _, s := range file.Subnets {
			used = append(used, links.Range{Name: "network " + file.Name + " of podman", Prefix: s.Subnet.Masked()})
		}
	}
	return used
}

// Networks returns those with this driver, without an operator's changes.
func Networks() (all []wanted.NamedNetwork) {
	for _, file := range readNetworkFiles() {
		if file.Driver != "mknet" {
			continue
		}
		parsed, _ := file.parse() // a faulty option of a bridge changes no subnet and no list
		n := wanted.NewNamedNetwork(file.Name, fmt.Sprintf("podman-%.12s", file.ID), "podman-"+file.Name, parsed)
		n.EndsWith = file.path
		n.Since = file.Created // the flows of an earlier network have the same name
		for _, subnet := range file.Subnets {
			n.Gateways = append(n.Gateways, subnet.Gateway)
		}
		all = append(all, n)
	}
	return all
}

// Storage returns the graphroot of containers-storage.conf(5).
func Storage() string {
	text, _ := os.ReadFile("/etc/containers/storage.conf") // a host needs none
	if match := regexp.MustCompile(`(?m)^\s*graphroot\s*=\s*["']([^"']+)`).FindSubmatch(text); match != nil {
		return string(match[1])
	}
	return "/var/lib/containers/storage"
}

func Stopped(ctx context.Context) ([]calls.Inspected, error) {
	if os.Geteuid() != 0 || len(Networks()) == 0 { // podman's first command makes its storage
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	ids, err := exec.CommandContext(ctx, "podman", "ps", "--all", "--quiet").Output()
	if errors.Is(err, exec.ErrNotFound) { // the files of networks outlive the package
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("podman ps: %w", err)
	}
	return Inspect(ctx, strings.Fields(string(ids)))
}

func Inspect(ctx context.Context, ids []string) (all []calls.Inspected, _ error) {
	if len(ids) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "podman", append([]string{"container", "inspect", "--"}, ids...)...)
	text, runErr := cmd.Output() // if one container has ended, podman fails, but prints the others
	if err := json.Unmarshal(text, &all); err != nil {
		return all, fmt.Errorf("podman container inspect: %w", cmp.Or(runErr, err))
	}
	return all, nil
}
