package doctor

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"

	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/containers/calls"
	"mknet/mknetd/internal/containers/docker"
	"mknet/mknetd/internal/containers/podman"
	"mknet/mknetd/internal/quote"
)

func checkDocker(ctx context.Context, n *Input) (found []Finding) {
	if n.named {
		n.noteSilentEngines(ctx)
	}
	failed := containers.FailedStarts(ctx)
	for _, engine := range slices.Sorted(maps.Keys(failed)) {
		names := failed[engine]
		found = append(found, Finding{
			What: "a container could not start while mknetd was down, and stays stopped: " + more(names[0], len(names)),
			Do:   "when mknetd runs: " + engine + " start " + strings.Join(names, " "),
		})
	}
	report := containers.ReadReport(ctx, n.Config)
	if names := report.UnsafeToRestore; len(names) > 0 {
		found = append(found, Finding{
			What: "a container has several links of release 0.5, so its end after a live restore crashes Docker 28: " +
				more(names[0], len(names)),
			Do: "if dockerd has restarted since the container's start, restart dockerd once without live-restore. " +
				"Otherwise: docker restart " + strings.Join(names, " "),
		})
	}
	for _, name := range docker.IgnoredLists(ctx) {
		found = append(found, Finding{
			What: fmt.Sprintf("Docker's network %q has a list, but not the driver mknet, so its containers are not confined", name),
			Do:   "make the network again with `-d mknet`, or in Compose with `driver: mknet`",
		})
	}
	for _, drift := range report.Drifts {
		do := "write the file with `" + drift.Replace + "`"
		if !drift.Missing {
			do = "apply the file with `" + drift.Apply + "`, or " + do
		}
		found = append(found, Finding{What: drift.What, Do: do})
	}
	return append(found, checkRunning(report)...)
}

// noteSilentEngines records an engine that does not answer, because the check takes that for an
// engine without containers.
func (n *Input) noteSilentEngines(ctx context.Context) {
	if _, err := os.Stat("/run/docker.pid"); err == nil { // otherwise a call could make systemd start dockerd
		n.noteError(pingDocker(), "see why dockerd does not answer: docker info")
	}
	if len(podman.Networks()) == 0 {
		return
	}
	if err := exec.CommandContext(ctx, "podman", "ps", "--quiet").Run(); err != nil {
		n.cannotRun("podman ps: "+err.Error(), "run that command as root, to see why it fails")
	}
}

func pingDocker() error {
	reply, err := calls.ClientOf("/run/docker.sock", replyWait).Get("http://docker/networks")
	if err != nil {
		return err
	}
	defer reply.Body.Close()
	if reply.StatusCode != http.StatusOK {
		return fmt.Errorf("dockerd: %s", reply.Status)
	}
	return nil
}

func checkRunning(report containers.Report) (found []Finding) {
	for _, name := range slices.Sorted(maps.Keys(report.Unenforced)) {
		found = append(found, Finding{
			What: fmt.Sprintf("network %q only %ss, so its containers reach every site", name, report.Unenforced[name]),
			Do: fmt.Sprintf("read `mknetd policy show --network %s`, then run `mknetd policy enforce --network %[1]s`",
				quote.Word(name)),
		})
	}
	for _, name := range slices.Sorted(maps.Keys(report.Lost)) {
		found = append(found, Finding{
			What: fmt.Sprintf("container %q has left the network %q and its list, but stays confined",
				name, report.Lost[name]),
			Do: "to open the container, restart it; or connect it to a network with a list",
		})
	}
	for _, name := range slices.Sorted(maps.Keys(report.Unmet)) {
		for _, u := range report.Unmet[name] {
			found = append(found, Finding{What: fmt.Sprintf("container %q: %s has no effect", name, u.Setting), Do: u.Advice})
		}
	}
	return found
}
