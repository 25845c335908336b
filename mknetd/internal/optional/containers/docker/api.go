package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/optional/containers/calls"
)

// oldestDocker is the first release that makes a container's namespace before it calls Join.
const oldestDocker = 28

const dockerPIDFile = "/run/docker.pid"

// dockerd tells what a driver's calls lack. No list depends on its replies. The timeout is short,
// because a starting dockerd waits for its containers before it answers.
var dockerd = calls.ClientOf("/run/docker.sock", time.Second)

var (
	errUnknownToDocker = errors.New("dockerd has no such object")
	errNoDockerd       = errors.New("dockerd does not run")
)

type dockerdAwake struct{}

// withDockerdAwake marks a call of dockerd.
func withDockerdAwake(ctx context.Context) context.Context {
	return context.WithValue(ctx, dockerdAwake{}, true)
}

// dockerdRuns does not try the socket, because systemd would start a dockerd that the user has stopped.
func dockerdRuns() bool {
	if _, err := os.Stat(dockerPIDFile); err == nil {
		return true
	}
	// The file may be elsewhere. Each dockerd also has this socket, which systemd does not know.
	conn, err := net.DialTimeout("unix", usualExecRoot+"/metrics.sock", time.Second)
	return err == nil && conn.Close() == nil
}

// askDocker returns the version of dockerd, and decodes the reply unless that is nil.
func askDocker(ctx context.Context, path string, reply any) (version string, _ error) {
	return askWith(ctx, dockerd, path, reply)
}

// askIfRunning decodes the reply of dockerd, or does nothing if none runs. It waits longer than askDocker,
// because it delays no container.
func askIfRunning(ctx context.Context, path string, reply any) error {
	patient := *dockerd
	patient.Timeout = 10 * time.Second
	_, err := askWith(ctx, &patient, path, reply)
	stalePIDFile := errors.Is(err, os.ErrNotExist) || errors.Is(err, unix.ECONNREFUSED)
	if stalePIDFile || errors.Is(err, errNoDockerd) {
		return nil
	}
	return err
}

func askWith(ctx context.Context, client *http.Client, path string, reply any) (version string, _ error) {
	if ctx.Value(dockerdAwake{}) == nil && !dockerdRuns() {
		return "", errNoDockerd
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker"+path, nil)
	if err != nil {
		return "", err
	}
	r, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	if r.StatusCode == http.StatusNotFound {
		return "", errUnknownToDocker
	} else if r.StatusCode != http.StatusOK {
		return "", fmt.Errorf("dockerd: %s", r.Status)
	}
	if reply != nil {
		err = json.NewDecoder(io.LimitReader(r.Body, calls.MaxJSONBytes)).Decode(reply)
	}
	version, _, _ = strings.Cut(strings.TrimPrefix(r.Header.Get("Server"), "Docker/"), " ") // "Docker/28.5.2 (linux)"
	return version, err
}

// checkDockerVersion lets an unknown version pass.
func checkDockerVersion(ctx context.Context) error {
	version, _ := askDocker(ctx, "/_ping", nil) // /version would run three programs
	first, _, _ := strings.Cut(version, ".")
	if major, err := strconv.Atoi(first); err == nil && major < oldestDocker {
		return fmt.Errorf("this is Docker %s, and the driver needs Docker %d or newer", version, oldestDocker)
	}
	return nil
}
