package containers

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/optional/containers/calls"
	"mknet/mknetd/internal/optional/containers/docker"
	"mknet/mknetd/internal/optional/containers/members"
	"mknet/mknetd/internal/optional/containers/networkfile"
	"mknet/mknetd/internal/optional/containers/podman"
	"mknet/mknetd/internal/optional/containers/store"
	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/policy/lists"
)

// Report has what may surprise the users of running containers.
type Report struct {
	Unenforced map[string]string         // the mode of each network that learns or audits
	Lost       map[string]string         // the networks with a list that a container has left, if it has no other
	Unmet      map[string][]wanted.Unmet // the settings that have no effect, by container
	Drifts     []networkfile.Drift       // also of networks without a container
}

// ReadReport reads mknetd's files, so it finds nothing unless the caller is root.
func ReadReport(ctx context.Context, cfg config.Config) Report {
	files := store.New(cfg.StateDir, slog.New(slog.DiscardHandler))
	all, _ := files.ReadMembers() // a container may have just ended
	r := Report{Unenforced: map[string]string{}, Lost: map[string]string{}, Unmet: map[string][]wanted.Unmet{}}
	addPodmanFlags(ctx, all)
	r.Drifts = drifts(ctx, files, all)
	for _, m := range all { // a member's file may lack the operator's later changes
		network, _ := files.WithList(members.NetworkOf(m))
		m.Net.Options = network.Options
	}
	for _, m := range all {
		if mode := wanted.ModeOf(m.Net.Options); lists.AllowsAll(mode) {
			r.Unenforced[cmp.Or(m.NetworkName, m.Network)] = mode
		}
		ofContainer := slices.DeleteFunc(slices.Clone(all), func(other *wanted.Member) bool { return other.Netns != m.Netns })
		if wanted.LostList(ofContainer) {
			l, _ := files.LoadListed(ofContainer)
			r.Lost[cmp.Or(m.Name, m.ContainerID)] = strings.Join(slices.Sorted(maps.Values(l.Networks)), ", ")
		}
		for _, u := range m.AllUnmet() {
			if !slices.Contains(r.Unmet[m.Name], u) {
				r.Unmet[m.Name] = append(r.Unmet[m.Name], u)
			}
		}
	}
	return r
}

// addPodmanFlags notes those that podman does not tell a plugin. During a setup they are only in its database,
// and inspect waits for the setup's end.
func addPodmanFlags(ctx context.Context, all []*wanted.Member) {
	byID := map[string][]*wanted.Member{}
	for _, m := range all {
		if !m.OfDocker() {
			byID[m.ContainerID] = append(byID[m.ContainerID], m)
		}
	}
	inspected, _ := podman.Inspect(ctx, slices.Collect(maps.Keys(byID))) // FailedStarts reports a failing podman
	for _, c := range inspected {
		for _, m := range byID[c.ID] {
			m.IgnorePodmanFlags(c.HostConfig.DNS, c.HostConfig.ExtraHosts)
		}
	}
}

// signsOfAbsence are dockerd's errors before and after it has seen the driver, our socket, and our error code.
var signsOfAbsence = []string{`plugin "mknet" not found`, "could not resolve driver mknet", calls.Socket, calls.Away}

// missedMknetd reads State.Error, a message of dockerd or podman. Neither has a code for it.
func missedMknetd(c calls.Inspected) bool {
	inError := func(sign string) bool { return strings.Contains(c.State.Error, sign) }
	return !c.State.Running && slices.ContainsFunc(signsOfAbsence, inError)
}

// FailedStarts names the containers that could not start because mknetd was down. The keys are "docker" and "podman".
// Neither engine tries again, even with a restart policy. An error of one engine does not hide the other.
func FailedStarts(ctx context.Context) (map[string][]string, error) {
	ofDocker, dockerErr := docker.Stopped(ctx)
	ofPodman, podmanErr := podman.Stopped(ctx)
	failed := map[string][]string{}
	byEngine := map[string][]calls.Inspected{"docker": ofDocker, "podman": ofPodman}
	for engine, stopped := range byEngine {
		for _, c := range stopped {
			if missedMknetd(c) {
				failed[engine] = append(failed[engine], strings.TrimPrefix(c.Name, "/"))
			}
		}
		slices.Sort(failed[engine])
	}
	return failed, cmp.Or(dockerErr, podmanErr)
}
