// Package engines runs real Docker, Compose and podman 5 in a private host, and tests mknet as
// their network. fetch.sh gets the programs. Containers use cgroups of this machine
// (/mknet-callers, /libpod_parent), which are removed with them.
package engines

import (
	"errors"
	"os"
	"os/exec"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
)

// Image has busybox, getent and curl, which accepts any certificate. `httpd -f -h /www` serves the word
// "sibling".
const Image = "box"

// prepare needs the directory of the engines as $0. The settings are for a host without systemd.
const prepare = `
mkdir -p /opt/docker/cli-plugins /opt/image/bin /opt/image/www /opt/image/etc /opt/image/tmp
ln -s "$0/docker-compose" /opt/docker/cli-plugins/
echo '{"default": [{"type": "insecureAcceptAnything"}]}' >/etc/containers/policy.json
cat >/etc/containers/containers.conf <<END
[containers]
default_ulimits = ["nofile=1024:4096", "nproc=1000:1000"]
http_proxy = false
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
helper_binaries_dir = ["$0"]
END
cd /opt/image
cp $(which busybox curl getent) bin/
for name in $(busybox --list); do [ -e "bin/$name" ] || ln -s busybox "bin/$name"; done
cp -L --parents $({ ldd bin/curl; ldd bin/busybox || true; } 2>/dev/null | grep -o '/[^ ]*' | sort -u) .
echo insecure >etc/.curlrc
echo sibling >www/index.html
tar -cf ../image.tar .
`

// Prepare gives the private host the engines of a directory, and empty directories for their data.
func Prepare(programs string) error {
	for _, dir := range []string{"/opt", "/dev/shm", "/var/cache", "/etc/docker", "/etc/containers", "/var/lib/docker", "/var/lib/containers"} {
		if err := netlab.EmptyDirectory(dir, 0o755); err != nil {
			return err
		}
	}
	_, err := netlab.Try("sh", "-ec", prepare, programs)
	// With one of these, a command would go to an engine outside the private host.
	for _, name := range []string{"DOCKER_HOST", "DOCKER_CONTEXT", "CONTAINER_HOST", "CONTAINER_CONNECTION"} {
		err = errors.Join(err, os.Unsetenv(name))
	}
	return errors.Join(err, os.Setenv("PATH", programs+":"+os.Getenv("PATH")), os.Setenv("DOCKER_CONFIG", "/opt/docker"),
		os.Setenv("PODMAN_IGNORE_CGROUPSV1_WARNING", "1"))
}

// Import gives docker or podman the Image.
func Import(engine string) error {
	_, err := netlab.Try(engine, "import", "--change", "ENV CURL_HOME=/etc", "--change", "ENV PATH=/bin", "/opt/image.tar", Image)
	return err
}

// StartDockerd returns when dockerd serves its API.
func StartDockerd(log string, flags ...string) (*process.Process, error) {
	cmd := exec.Command("dockerd", append([]string{"--cgroup-parent", "/mknet-callers", "--shutdown-timeout", "1"}, flags...)...)
	return process.StartReady(log, cmd, func() error {
		if err := process.Listens("/run/docker.sock")(); err != nil {
			return err
		}
		_, err := netlab.Try("docker", "version")
		return err
	})
}
