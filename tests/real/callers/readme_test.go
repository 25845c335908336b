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

const (
	readme         = "../../../README.md"
	installPage    = "../../../docs/install.md"
	containersPage = "../../../docs/containers.md"
)

// TestReadme follows the README from the installation to its end, and then the example for containerd.
func TestReadme(t *testing.T) {
	text, err := os.ReadFile(readme)
	netlab.Must(t, err)
	_, fromInstall, found := strings.Cut(string(text), "\n## Install\n")
	if !found {
		t.Fatal("the README has no section Install")
	}
	followPages(t,
		netlab.WriteFile(t, fromInstall),
		docs.Excerpt(t, containersPage, "## containerd"),
		docs.Excerpt(t, installPage, "## Monitor it"))
}

// TestContainersPage also needs nerdctl.
func TestContainersPage(t *testing.T) {
	followPages(t, docs.Excerpt(t, readme, "## Install"), containersPage)
}

// followPages runs the commands of the pages, checks their output, and removes mknet. The first page must
// install it, and start both services, because the private host has no systemd. It has no internet either, so the
// packages and the image are prepared.
func followPages(t *testing.T, pages ...string) {
	internet := netlab.Uplink(t, 1500)
	bin := filepath.Dir(netlab.Program(t, "mknetd"))
	s := session{dir: t.TempDir()}
	image, err := s.image()
	err = errors.Join(err, s.run("cp", "-r", "/usr/lib/cni", s.dir),
		emptyFolders("/usr/local/bin", "/usr/local/sbin", "/usr/local/lib", "/usr/local/share"),
		emptyFolders("/usr/lib/netavark", "/usr/lib/cni", "/opt", "/var/lib/containerd"),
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

	docs.ServeExamples(t, internet)
	var commands string
	for _, page := range pages {
		commands += docs.Blocks(t, page, "", "sh")
	}
	out, err := exec.Command("bash", "-euxo", "pipefail", "-c", `
apt-get() { :; }
nerdctl() { command nerdctl --data-root "$PWD/nerdctl" "$@"; }
make() {
	command make -C "$0" -o build "$@"
	su - nobody -s /bin/sh -c 'mknetd --version'
}
trap 'set +e; ctr task rm -f web-1; nerdctl rm -f web-2; mknetd doctor; kill $(jobs -p); wait' EXIT
cd "$1"
`+strings.NewReplacer("/var/tmp/", s.dir+"/", "/var/log/", s.dir+"/").Replace(commands)+`
mknetd doctor
trap - EXIT
kill %1 %2
wait
command make -C "$0" uninstall || true # two folders are mount points here, and stay
left=$(find /usr/local/{,s}bin /usr/local/lib /usr/local/share /usr/lib/cni /opt /etc/cni /etc/mknetd /var/lib/mknet -mindepth 1 -iname '*mk*'; iptables-save | grep MK) || true
[ -z "$left" ]
`, filepath.Dir(bin), s.dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	// The pages show the pool's first address, but each earlier example has used one.
	printed := regexp.MustCompile(`10\.66\.0\.\d\b`).ReplaceAllString(string(out), "10.66.0.2")
	printed = strings.ReplaceAll(printed, " \n", "\n") // ip ends a route with a space
	for _, page := range pages {
		docs.WantOutput(t, page, printed)
	}
}
