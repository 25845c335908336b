package containers

import (
	"context"
	"encoding/json"
	"log/slog"
	"os/exec"
	"reflect"
	"slices"
	"time"

	"mknet/mknetd/internal/config"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/spec/endpoint"
)

// UnmetSettings returns the settings that have no effect, by the names of the running containers.
func UnmetSettings(ctx context.Context, cfg config.Config) map[string][]Unmet {
	s := newServer(nil, cfg, slog.New(slog.DiscardHandler))
	members := s.readMembers()
	ofPodman := flagsOfPodman(ctx, members)
	found := map[string][]Unmet{}
	for _, m := range members {
		m.ignorePodmanFlags(ofPodman[m.ContainerID])
		for _, u := range m.unmet() {
			if !slices.Contains(found[m.Name], u) {
				found[m.Name] = append(found[m.Name], u)
			}
		}
	}
	return found
}

// podmanFlags are those that podman does not tell a plugin. During a setup they are only in its database,
// and inspect waits for the setup's end.
type podmanFlags struct{ DNS, ExtraHosts []string }

// flagsOfPodman returns the flags by the containers' IDs.
func flagsOfPodman(ctx context.Context, members []*member) map[string]podmanFlags {
	var ids []string
	for _, m := range members {
		if !m.ofDocker() {
			ids = append(ids, m.ContainerID)
		}
	}
	flags := map[string]podmanFlags{}
	for _, c := range inspectPodman(ctx, ids) {
		flags[c.ID] = c.HostConfig
	}
	return flags
}

func inspectPodman(ctx context.Context, ids []string) (all []inspected) {
	if len(ids) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "podman", append([]string{"container", "inspect", "--"}, ids...)...)
	text, _ := cmd.Output()        // if one container has ended, podman fails, but prints the others
	_ = json.Unmarshal(text, &all) // podman's health is not mknet's concern
	return all
}

func (m *member) ignorePodmanFlags(flags podmanFlags) {
	if len(flags.DNS) > 0 && (m.isListed() || !m.OwnResolvConf) {
		m.ignore("dns", aboutDNS)
	}
	if len(flags.ExtraHosts) == 0 {
		return
	}
	told := *m
	told.ExtraHosts = hostsFile(flags.ExtraHosts)
	have, _ := rightsOf(m, []*member{m}) // a faulty list gives the same result twice
	want, _ := rightsOf(&told, []*member{&told})
	var anyLink endpoint.Endpoint
	if !reflect.DeepEqual(nodepolicy.Compile(anyLink, have.list), nodepolicy.Compile(anyLink, want.list)) {
		m.ignore("--add-host for a listed name", "put the line into the host's /etc/hosts, which podman copies")
	}
}
