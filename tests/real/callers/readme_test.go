//go:build callers

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/process"
	"mknet/tests/node/docs"
)

// TestReadme installs mknet, starts containers with the commands of README.md and docs/containers.md,
// and removes mknet. The packages, systemd and the image are prepared, because the private host has no internet.
func TestReadme(t *testing.T) {
	netlab.Uplink(t, 1500)
	bin := filepath.Dir(netlab.Program(t, "portmap"))
	s := session{dir: t.TempDir()}
	image, err := s.image()
	err = errors.Join(err, s.run("cp", "-r", "/usr/lib/cni", s.dir), emptyFolders("/usr/local/sbin", "/usr/local/lib", "/usr/local/share", "/usr/lib/cni", "/opt", "/var/lib/containerd"),
		s.run("cp", "-r", s.dir+"/cni", "/usr/lib"))
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", "/usr/local/sbin:"+os.Getenv("PATH")+":"+bin+"/containerd2")
	containerd, err := process.StartReady(s.dir+"/containerd.log", exec.Command("containerd"), process.Listens("/run/containerd/containerd.sock"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = containerd.Stop() }()
	netlab.Run(t, "ctr", "images", "import", image)

	commands := docs.Blocks(t, "../../../README.md", "## Install", "sh") + docs.Blocks(t, "../../../docs/containers.md", "", "sh")
	commands = regexp.MustCompile(`(?m)^mknetd run .*`).ReplaceAllString(commands, "") // it needs an internet; tests/node/docs runs it
	out, err := exec.Command("bash", "-euxo", "pipefail", "-c", `
apt-get() { :; }
nerdctl() { command nerdctl --data-root "$PWD/nerdctl" "$@"; }
make() { [ "$1" = install ] || return 0; command make -C "$0" "$@"; mknetd serve & until mknetd endpoints; do sleep 0.1; done; }
trap 'nerdctl rm -f web-2; mknetd doctor; kill %1; wait' EXIT
cd "$1"
`+strings.ReplaceAll(commands, "/var/tmp/", s.dir+"/")+`
trap - EXIT
nerdctl rm -f web-2
mknetd doctor
kill %1
wait
command make -C "$0" uninstall || true # two folders are mount points here, and stay
left=$(find /usr/local/sbin /usr/local/lib /usr/local/share /usr/lib/cni /opt /etc/cni /etc/mknetd /var/lib/mknet -mindepth 1 -iname '*mk*'; iptables-save | grep MK) || true
[ -z "$left" ]
`, filepath.Dir(bin), s.dir).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "attachment/web created, endpoints: 1\n") {
		t.Fatalf("%v\n%s", err, out)
	}
}
