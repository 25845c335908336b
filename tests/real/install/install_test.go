// Package install tests deploy/install.sh and deploy/uninstall.sh in a private host.
package install

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) {
	suite.Package("integration")
	netlab.Main(m)
}

const (
	prefix = "/run/prefix"
	theirs = "#!/bin/sh\n# another project\n"

	podmanPlugin = "/usr/lib/netavark/mknet"
)

// inMemory keeps all changes of these directories from the machine.
func inMemory(t *testing.T, dirs ...string) {
	t.Helper()
	suite.Root(t)
	for _, dir := range dirs {
		upper, work := "/run/upper"+dir, "/run/work"+dir
		netlab.Must(t, errors.Join(os.MkdirAll(upper, 0o755), os.MkdirAll(work, 0o755)))
		netlab.Must(t, unix.Mount("overlay", dir, "overlay", 0, "lowerdir="+dir+",upperdir="+upper+",workdir="+work))
	}
}

// emptyHost keeps all changes of the scripts in memory.
func emptyHost(t *testing.T) {
	t.Helper()
	inMemory(t, "/etc", "/usr/bin", "/usr/lib", "/var/lib")
	netlab.Must(t, unix.Mount("tmpfs", "/opt", "tmpfs", 0, ""))
	for _, dir := range []string{"/usr/lib/cni", "/usr/lib/netavark", "/etc/cni", "/etc/mknetd", "/etc/systemd/system", "/var/lib/cni", "/var/lib/mknet"} {
		netlab.Must(t, os.RemoveAll(dir))
	}
	t.Setenv("PREFIX", prefix)
	t.Setenv("DESTDIR", "")
}

func put(t *testing.T, path string) {
	t.Helper()
	netlab.Must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(theirs), 0o755)))
}

func wantUntouched(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if text, err := os.ReadFile(path); string(text) != theirs {
			t.Errorf("%s was changed (%v)", path, err)
		}
	}
}

func wantMissing(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := os.Lstat(path); err == nil {
			t.Errorf("%s exists", path)
		}
	}
}

// run runs a script, which must name all paths in its output.
func run(t *testing.T, script string, succeeds bool, paths ...string) {
	t.Helper()
	out, err := exec.Command("../../../deploy/" + script).CombinedOutput()
	if (err == nil) != succeeds {
		t.Fatalf("%s: %v, want success: %t\n%s", script, err, succeeds, out)
	}
	for _, path := range paths {
		if !strings.Contains(string(out), path) {
			t.Errorf("%s does not name %s:\n%s", script, path, out)
		}
	}
}

func TestPluginHasBothNames(t *testing.T) {
	emptyHost(t)
	run(t, "install.sh", true)
	// Some tools copy a link as a file. An upgrade must not leave that old plugin.
	const link = "/usr/lib/cni/multikernel"
	netlab.Must(t, errors.Join(os.Remove(link), os.WriteFile(link, []byte("mknet/spec/ of an old build"), 0o755)))
	run(t, "install.sh", true)
	for _, plugin := range []string{"/opt/cni/bin/mk-cni", "/opt/cni/bin/multikernel", "/usr/lib/cni/multikernel"} {
		netlab.Run(t, "cmp", plugin, "../../../bin/mk-cni")
	}
	const resolver = prefix + "/lib/systemd/system/mknetd-names.service"
	netlab.Run(t, "grep", "-x", "ExecStart="+prefix+"/sbin/mknetd names", resolver)
	const agent = prefix + "/lib/systemd/system/mk-agent.service"
	netlab.Run(t, "grep", "-x", "ExecStart="+prefix+"/sbin/mk-agent run", agent)
	run(t, "uninstall.sh", true)
	wantMissing(t, resolver, agent, "/opt/cni", "/usr/lib/cni/multikernel", prefix+"/sbin/mknetd", "/etc/mknetd", "/var/lib/mknet")
}

func TestLoginShellFindsMknetd(t *testing.T) {
	emptyHost(t)
	t.Setenv("PREFIX", "")
	for _, layout := range []string{"true", "mkdir bin && ln -s bin sbin"} {
		netlab.Must(t, unix.Mount("tmpfs", "/usr/local", "tmpfs", 0, "mode=755"))
		netlab.Run(t, "sh", "-c", "cd /usr/local && "+layout)
		for range 2 { // the second is an upgrade
			netlab.Run(t, "sh", "-c", "umask 077 && ../../../deploy/install.sh")
			netlab.Run(t, "su", "-", "nobody", "-s", "/bin/sh", "-c", "mknetd --version")
		}
		run(t, "uninstall.sh", true)
		wantMissing(t, "/usr/local/bin/mknetd", "/usr/local/sbin/mknetd")
	}
	put(t, "/usr/local/other/bin/mknetd")
	t.Setenv("PREFIX", "/usr/local/other")
	run(t, "install.sh", false, "/usr/local/other/bin/mknetd")
	wantUntouched(t, "/usr/local/other/bin/mknetd")
}

func TestRemovalWithDestdirKeepsTheMachine(t *testing.T) {
	emptyHost(t)
	run(t, "install.sh", true)
	put(t, "/etc/mknetd/notes")
	t.Setenv("DESTDIR", "/run/stage")
	run(t, "uninstall.sh", false, "/run/stage")
	wantUntouched(t, "/etc/mknetd/notes")
	t.Setenv("DESTDIR", "")
	run(t, "uninstall.sh", true)
}

func TestForeignFileStopsInstallation(t *testing.T) {
	emptyHost(t)
	for _, path := range []string{prefix + "/sbin/mknetd", prefix + "/sbin/mk-agent", "/usr/lib/cni/multikernel", podmanPlugin, "/etc/systemd/system/mknetd.service"} {
		put(t, path)
		run(t, "install.sh", false, path)
		wantMissing(t, prefix+"/sbin/mk-shim")
		if strings.Contains(path, "mknetd") {
			run(t, "uninstall.sh", false, path)
		}
		wantUntouched(t, path)
		netlab.Must(t, os.Remove(path))
	}
}

// The package has its programs in /usr, but the shell and systemd look in /usr/local first.
func TestForeignDaemonStopsThePackage(t *testing.T) {
	for _, path := range []string{"/usr/local/sbin/mknetd", "/usr/local/lib/systemd/system/mknetd.service"} {
		root := t.TempDir()
		put(t, root+path)
		netlab.Must(t, os.Mkdir(root+"/run", 0o755))
		t.Setenv("DPKG_ROOT", root)
		if out, err := exec.Command("../../../deploy/debian/preinst", "install").CombinedOutput(); err == nil || !strings.Contains(string(out), path) {
			t.Errorf("preinst beside %s: %v\n%s", path, err, out)
		}
	}
}

// containerd takes the first CNI file, and mknet's sorts before that of multikernel-linux-expt.
func TestNetworkOfTheRuntimeCanStayFirst(t *testing.T) {
	emptyHost(t)
	const ours, runtimes = "/etc/cni/net.d/10-mknet.conflist", "/etc/cni/net.d/10-multikernel.conf"
	netlab.Run(t, "install", "-D", "../../../scripts/demo/multikernel.conf", runtimes)
	run(t, "install.sh", true, runtimes, "rm "+ours)
	netlab.Must(t, os.Remove(ours))
	run(t, "install.sh", true)
	wantMissing(t, ours)
	run(t, "uninstall.sh", true)
	netlab.Run(t, "cmp", "../../../scripts/demo/multikernel.conf", runtimes)
}

func TestForeignFilesSurviveRemoval(t *testing.T) {
	emptyHost(t)
	const plugin, agent, cache = "/opt/cni/bin/multikernel", prefix + "/sbin/mk-agent", "/var/lib/cni/multikernel"
	entry := cache + "/" + strings.Repeat("a", 64)
	for _, path := range []string{plugin, entry, entry + ".json", "/usr/lib/cni/bridge", "/usr/lib/cni/portmap"} {
		put(t, path)
	}
	netlab.Must(t, os.Symlink("/usr/lib/cni/bridge", "/opt/cni/bin/bridge"))
	run(t, "install.sh", true, plugin)
	put(t, agent)
	run(t, "uninstall.sh", true, agent, cache)
	wantUntouched(t, plugin, agent, entry+".json", "/opt/cni/bin/bridge")
	wantMissing(t, entry, "/opt/cni/bin/portmap", "/opt/cni/bin/mk-cni")
}

// With these options of systemd.exec(5), the namespaces of PROVISION would end with mknetd.
func TestUnitHasNoMountNamespace(t *testing.T) {
	wantNoOption(t, `Mount\w+|Private\w+|Protect(Home|System|Kernel\w+|ControlGroups|Proc)|ProcSubset|\w+Paths|Root\w+|TemporaryFileSystem|DynamicUser|LogNamespace`)
}

// One allowed device blocks all others, and ProtectClock implies one in older systemd:
// https://github.com/systemd/systemd/pull/25075
func TestUnitMayOpenTun(t *testing.T) {
	wantNoOption(t, `ProtectClock|DeviceAllow|DevicePolicy`)
}

func wantNoOption(t *testing.T, names string) {
	t.Helper()
	unit, err := os.ReadFile("../../../deploy/mknetd.service")
	netlab.Must(t, err)
	options := regexp.MustCompile(`(?m)^(` + names + `)=.*`)
	if found := options.FindAll(unit, -1); found != nil {
		t.Errorf("the unit has %q", found)
	}
}
