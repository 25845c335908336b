// Package sample gives tests the files that each release has written on a live node, without
// the git history. They are in mknetd/internal/migrate/testdata, and their names begin with the
// release's commit. The tests of `make upgrade` make them, see [Save].
package sample

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Each runs f with a copy of each release's files: config.yaml and the directories state,
// policy.d, cache and deferred-del. The node of TestUnfinishedWork had the pods web-1, client and
// stranger (10.91.0.2 to .4), the children kid and own, six policies, a lease of 10.91.0.5, the
// resting address 10.91.0.6, and a queued DEL of stranger.
func Each(t *testing.T, f func(t *testing.T, dir string)) { each(t, 0, "", f) }

// EachWithSandboxes is like Each for the node of TestUpgradeOfHandshakes, from release 0.4 on. It
// had five dual-stack endpoints with base policies, and a NetworkACL with a name. It has neither
// cache nor deferred-del.
func EachWithSandboxes(t *testing.T, f func(t *testing.T, dir string)) { each(t, 3, "-sandboxes", f) }

// EachWithContainers is like Each for the node of TestUpgradeOfContainers, from release 0.5 on. It
// had one container of Docker, 172.25.0.2, with an allow list and the published port 8080:80. It has
// only the directory state.
func EachWithContainers(t *testing.T, f func(t *testing.T, dir string)) { each(t, 4, "-containers", f) }

// EachWithWorkloads is like EachWithSandboxes for the host of TestUpgradeOfRunningWorkloads. It had the
// child kid, the job job, and the containers docker-box and podman-box of the real engines, each with a list.
func EachWithWorkloads(t *testing.T, f func(t *testing.T, dir string)) { each(t, 4, "-workloads", f) }

// EachWithChangedLists is EachWithWorkloads from release 0.6 on. An operator had added old.test to
// the lists of both networks, and the child's DNS followed the host.
func EachWithChangedLists(t *testing.T, f func(t *testing.T, dir string)) {
	each(t, 5, "-workloads", f)
}

// EachWithEncryption is like EachWithContainers for the node n1 of TestUpgradeOfEncryption in
// mknetd/internal/optional/cluster. It required encryption without clusterCIDRs. n2 had a key, and n3 had none.
func EachWithEncryption(t *testing.T, f func(t *testing.T, dir string)) { each(t, 4, "-encrypted", f) }

// EachWithDenials is EachWithChangedLists from release 0.7 on, which stores the entries of lists. It also had the
// child web. For each workload, an operator had allowed own.test, revoked gone.test and denied z.wild.test. All but
// kid had started with a denial of x.wild.test.
func EachWithDenials(t *testing.T, f func(t *testing.T, dir string)) { each(t, 6, "-workloads", f) }

// EachWithPodDenials is like EachWithContainers for the node of TestUpgradeOfPodLists, from release 0.7 on. The list
// of its pod box allowed one.example and two.example, and denied the latter.
func EachWithPodDenials(t *testing.T, f func(t *testing.T, dir string)) { each(t, 6, "-lists", f) }

// EachWithBequests is like EachWithContainers for the host of TestUpgradeOfBequests. Its network shop had no list,
// until an operator allowed kept.test and denied denied.test.
func EachWithBequests(t *testing.T, f func(t *testing.T, dir string)) { eachFound(t, "-bequests", f) }

// EachWithSavedChanges runs f with the directory mknet of a user's state. The strict job of TestUpgradeOfSavedChanges
// has written "old" to ~/note and /tmp/note.
func EachWithSavedChanges(t *testing.T, f func(t *testing.T, dir string)) {
	eachFound(t, "-changes", f)
}

// EachWithUsage is like EachWithContainers for the node of TestUpgradeOfUsage, from release 0.10 on. Its pod and its
// child, veth and multikernel, had totals and a limit, and the child a published port. For both, and for the deleted
// pod stopped, an operator had allowed own.test, revoked gone.test and denied x.wild.test.
func EachWithUsage(t *testing.T, f func(t *testing.T, dir string)) { eachFound(t, "-usage", f) }

// EachWithTCPEntries is EachWithUsage from 155e755d on. Each ADD had listed db.test:5432/tcp, and an operator had
// allowed raw.test:443/tcp.
func EachWithTCPEntries(t *testing.T, f func(t *testing.T, dir string)) { each(t, 11, "-usage", f) }

// EachWithTenants is like EachWithContainers for the node of TestUpgradeOfTenants, from release 0.12 on. A runtime and
// an operator had both set the list, ports and limit of the child "tenant". A second child was parked. The pod
// "deleted" had left its final totals and a revoked rule.
func EachWithTenants(t *testing.T, f func(t *testing.T, dir string)) { each(t, 12, "-tenants", f) }

// EachBackup runs f with a file backup.json, which `mknetd state export` has written for the node of Each.
func EachBackup(t *testing.T, f func(t *testing.T, dir string)) { eachFound(t, "-backup", f) }

// All runs f with a copy of each sample.
func All(t *testing.T, f func(t *testing.T, dir string)) { eachFound(t, "", f) }

func eachFound(t *testing.T, suffix string, f func(t *testing.T, dir string)) {
	entries, err := os.ReadDir(home(t))
	entries = slices.DeleteFunc(entries, func(e fs.DirEntry) bool {
		return !e.IsDir() || !strings.HasSuffix(e.Name(), suffix)
	})
	if len(entries) == 0 {
		t.Fatalf("no sample ends with %q: %v", suffix, err)
	}
	for _, e := range entries {
		t.Run(e.Name(), func(t *testing.T) { f(t, Copy(t, e.Name())) })
	}
}

// UsedPortmap reports whether the release that names a subtest has published the ports of containers by portmap.
// Only then has it stored ports/published.json for them. Release 0.7 has its own rules.
func UsedPortmap(t *testing.T) bool { return slices.Contains(releases(t)[:6], filepath.Base(t.Name())) }

func each(t *testing.T, first int, suffix string, f func(t *testing.T, dir string)) {
	for _, release := range releases(t)[first:] {
		t.Run(release, func(t *testing.T) { f(t, Copy(t, release+suffix)) })
	}
}

// releases returns the commits of releases.txt, oldest first.
func releases(t *testing.T) []string {
	list, err := os.ReadFile(filepath.Join(home(t), "releases.txt"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(list))
}

// emptyMark keeps an empty directory in git.
const emptyMark = ".empty"

// Save makes a sample of the last release's files. It does so only with UPDATE_SAMPLES=1, and only once.
func Save(t *testing.T, suffix string, paths ...string) {
	t.Helper()
	all := releases(t)
	name := all[len(all)-1] + suffix
	to := filepath.Join(home(t), name)
	if _, err := os.Stat(to); err == nil || os.Getenv("UPDATE_SAMPLES") == "" {
		return
	}
	const script = `mkdir "$0"; cp -r -t "$0" "$@"; find "$0" -name '*lock' -delete
		find "$0" -type d -empty -exec touch {}/` + emptyMark + ` ';'`
	out, err := exec.Command("sh", append([]string{"-ec", script, to}, paths...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("save the sample %s: %v\n%s", name, err, out)
	}
}

// Copy returns a copy of one release's files, with the private modes and empty directories that git does not keep.
func Copy(t *testing.T, release string) string {
	t.Helper()
	dir := t.TempDir()
	err := os.CopyFS(dir, os.DirFS(filepath.Join(home(t), release)))
	if err == nil {
		err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			if d.IsDir() {
				return os.Chmod(path, 0o700)
			}
			if d.Name() == emptyMark {
				return os.Remove(path)
			}
			return os.Chmod(path, 0o600)
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// home finds the samples from the directory of any package.
func home(t *testing.T) string {
	t.Helper()
	dir, err := os.Getwd()
	for ; err == nil && dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return filepath.Join(dir, "mknetd", "internal", "migrate", "testdata")
		}
	}
	t.Fatalf("the test does not run inside the module: %v", err)
	return ""
}
