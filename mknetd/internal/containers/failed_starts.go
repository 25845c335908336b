package containers

import (
	"context"
	"encoding/json"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// inspected is what both engines tell about a container. They keep the error of its last start.
type inspected struct {
	ID, Name   string
	HostConfig podmanFlags
	State      struct {
		Running bool
		Error   string
	}
}

// signsOfAbsence are in the errors of dockerd before and after it has seen the driver, and in mknet's own.
var signsOfAbsence = []string{`plugin "mknet" not found`, "could not resolve driver mknet", Socket, noAnswer, cutOff}

func (c inspected) missedMknetd() bool {
	inError := func(sign string) bool { return strings.Contains(c.State.Error, sign) }
	return !c.State.Running && slices.ContainsFunc(signsOfAbsence, inError)
}

// FailedStarts names the containers that could not start because mknetd was down. The keys are "docker" and "podman".
// Neither engine tries again, even with a restart policy. If an engine does not answer, it is left out.
func FailedStarts(ctx context.Context) map[string][]string {
	failed := map[string][]string{}
	for engine, stopped := range map[string][]inspected{"docker": stoppedInDocker(ctx), "podman": stoppedInPodman(ctx)} {
		for _, c := range stopped {
			if c.missedMknetd() {
				failed[engine] = append(failed[engine], strings.TrimPrefix(c.Name, "/"))
			}
		}
		slices.Sort(failed[engine])
	}
	return failed
}

func stoppedInDocker(ctx context.Context) (stopped []inspected) {
	var networks []struct{ Name string }
	_, err := askDocker(ctx, "/networks?filters="+url.QueryEscape(`{"driver": ["mknet"]}`), &networks)
	if err != nil || len(networks) == 0 {
		return nil
	}
	filters := map[string][]string{"status": {"created", "exited"}}
	for _, n := range networks {
		filters["network"] = append(filters["network"], n.Name)
	}
	text, _ := json.Marshal(filters) // strings cannot fail
	var listed []struct{ ID string }
	if _, err := askDocker(ctx, "/containers/json?all=1&filters="+url.QueryEscape(string(text)), &listed); err != nil {
		return nil
	}
	for _, entry := range listed {
		var c inspected
		if _, err := askDocker(ctx, "/containers/"+url.PathEscape(entry.ID)+"/json", &c); err == nil {
			stopped = append(stopped, c)
		}
	}
	return stopped
}

func stoppedInPodman(ctx context.Context) []inspected {
	if os.Geteuid() != 0 || !podmanUsesMknet() { // podman's first command makes its storage
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	ids, err := exec.CommandContext(ctx, "podman", "ps", "--all", "--quiet").Output()
	if err != nil {
		return nil
	}
	return inspectPodman(ctx, strings.Fields(string(ids)))
}

func podmanUsesMknet() bool {
	files, _ := filepath.Glob(podmanNetworkFiles) // the pattern is valid
	return slices.ContainsFunc(files, func(file string) bool {
		n, _ := readPodmanNetwork(file) // empty for a damaged file or another driver
		return n.key != ""
	})
}
