package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/optional/containers"
	"mknet/mknetd/internal/optional/containers/docker"
)

func checkDocker(ctx context.Context, n *Input) (found []Finding) {
	askEngine := "see why the engine does not answer: " + cure.AsRoot("docker ps") + "; " + cure.AsRoot("podman ps")
	failed, err := containers.FailedStarts(ctx)
	n.noteError(err, askEngine)
	for _, engine := range slices.Sorted(maps.Keys(failed)) {
		names := failed[engine]
		found = append(found, finding("failed-start",
			"a container could not start while mknetd was down, and stays stopped: "+more(names[0], len(names)),
			"when mknetd runs: "+cure.AsRoot(engine+" start "+cure.Line(names))))
	}
	report := containers.ReadReport(ctx, n.Config)
	ignored, err := docker.IgnoredLists(ctx)
	n.noteError(err, askEngine)
	for _, name := range ignored {
		found = append(found, finding("other-driver",
			fmt.Sprintf("Docker's network %q has a list, but not the driver mknet, so its containers are not confined", name),
			"make the network again with `-d mknet`, or in Compose with `driver: mknet`. See its settings: "+
				cure.AsRoot("docker network inspect "+quote.Word(name))))
	}
	for _, drift := range report.Drifts {
		do := "write the file with `" + drift.Replace + "`"
		if !drift.Missing {
			do = "apply the file with `" + drift.Apply + "`, or " + do
		}
		found = append(found, finding("list-differs", drift.What, do))
	}
	return append(found, checkRunning(n, report)...)
}

func checkRunning(n *Input, report containers.Report) (found []Finding) {
	for _, name := range slices.Sorted(maps.Keys(report.Unenforced)) {
		found = append(found, finding("not-enforced",
			fmt.Sprintf("network %q only %ss, so its containers reach every site", name, report.Unenforced[name]),
			fmt.Sprintf("read `%s`, then run `%s`",
				n.mknetd("policy", "show", "--network", name), n.mknetd("policy", "enforce", "--network", name))))
	}
	for _, name := range slices.Sorted(maps.Keys(report.Lost)) {
		found = append(found, finding("left-network",
			fmt.Sprintf("container %q has left the network %q and its list, but stays confined",
				name, report.Lost[name]),
			"to open the container, restart it; or connect it to a network with a list: "+n.mknetd("endpoints", name)))
	}
	for _, name := range slices.Sorted(maps.Keys(report.Unmet)) {
		for _, u := range report.Unmet[name] {
			found = append(found, finding("no-effect",
				fmt.Sprintf("container %q: %s has no effect", name, u.Setting),
				u.Advice+n.thenCheck()))
		}
	}
	return found
}
