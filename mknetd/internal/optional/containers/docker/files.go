package docker

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// dockerFiles is what dockerd has stored about a container. Its API cannot tell that during a Join: inspect
// waits for the Join's end, and a starting dockerd answers no call. No container can write these files.
type dockerFiles struct {
	// config.v2.json
	ID, Name             string
	HasBeenStartedBefore bool
	NetworkSettings      struct {
		SandboxKey string                      // stored after the start
		Networks   map[string]dockerAttachment // by the name or ID that the user has given
	}

	host struct { // hostconfig.json
		NetworkMode     string
		DNS, ExtraHosts []string
	}
	pid int // of the container's first process
}

type dockerAttachment struct {
	NetworkID, EndpointID string // stored after the Join
	GwPriority            int
	IPAMConfig            struct{ LinkLocalIPs []string }
}

var errNoBundle = errors.New("containerd's usual directories have no container with this namespace")

// readDockerFiles finds the owner of a namespace by its OCI bundle, which containerd keeps for all runtimes.
func readDockerFiles(netns string) (*dockerFiles, error) {
	namespace, err := os.Stat(netns)
	if err != nil {
		return nil, err
	}
	for _, bundle := range dockerBundles(execRootOf(netns)) {
		text, _ := os.ReadFile(bundle + "/init.pid") // missing while the runtime makes the container
		pid, err := strconv.Atoi(string(bytes.TrimSpace(text)))
		if err != nil || !runsIn(bundle, pid, namespace) {
			continue
		}
		files, err := filesOfBundle(bundle)
		if err == nil && !strings.HasPrefix(files.host.NetworkMode, "container:") {
			files.pid = pid
			return files, nil
		}
	}
	return nil, errNoBundle
}

// execRootOf returns the --exec-root of the dockerd that has made a namespace.
func execRootOf(netns string) string { return filepath.Dir(filepath.Dir(netns)) }

// dockerBundles looks at the host's containerd, and at one that dockerd has started.
func dockerBundles(execRoot string) (all []string) {
	for _, state := range []string{"/run/containerd", filepath.Join(execRoot, "containerd/daemon")} {
		// With userns-remap, "moby" has a suffix. A pattern that is not valid finds nothing.
		some, _ := filepath.Glob(state + "/io.containerd.runtime.v2.task/moby*/*")
		all = append(all, some...)
	}
	return all
}

func runsIn(bundle string, pid int, namespace os.FileInfo) bool {
	its, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil || !os.SameFile(its, namespace) {
		return false
	}
	// The PID of an ended container may belong to another by now.
	cgroups, err := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return err == nil && bytes.Contains(cgroups, []byte(filepath.Base(bundle)))
}

// filesOfBundle finds dockerd's data root by a mount such as /etc/hostname.
func filesOfBundle(bundle string) (*dockerFiles, error) {
	var spec struct{ Mounts []struct{ Source string } }
	if err := readJSON(bundle+"/config.json", &spec); err != nil {
		return nil, err
	}
	for _, mount := range spec.Mounts {
		dir := filepath.Dir(mount.Source)
		if strings.HasSuffix(dir, "/containers/"+filepath.Base(bundle)) {
			f := new(dockerFiles)
			return f, errors.Join(readJSON(dir+"/config.v2.json", f), readJSON(dir+"/hostconfig.json", &f.host))
		}
	}
	return nil, os.ErrNotExist
}

func readJSON(path string, value any) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, value)
}

// say writes a line to the container's standard error. Call it only before the container's program starts, which
// could put any file there.
func (f *dockerFiles) say(line string) {
	stderr, err := os.OpenFile(fmt.Sprintf("/proc/%d/fd/2", f.pid), os.O_WRONLY|unix.O_NONBLOCK|unix.O_NOCTTY, 0)
	if err != nil {
		return // mknetd's log and doctor have it too
	}
	defer stderr.Close()
	if info, err := stderr.Stat(); err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeCharDevice) != 0 {
		fmt.Fprintln(stderr, line)
	}
}
