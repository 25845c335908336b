package netlab_test

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// The test runs itself with fewer privileges. It must then be skipped, or fail where tests are required.
func TestWithoutPrivileges(t *testing.T) {
	suite.Root(t)
	if os.Getenv("AGAIN") != "" {
		t.Fatal("it was not skipped")
	}
	self, err := os.Open("/proc/self/exe") // a user cannot enter its directory
	netlab.Must(t, err)
	defer self.Close()
	host, err := os.ReadFile("../../../scripts/host.sh")
	netlab.Must(t, err)

	for name, restricted := range map[string]string{
		"a user":              "setpriv --reuid 65534 --regid 65534 --clear-groups",
		"no CAP_SYS_ADMIN":    "setpriv --bounding-set -sys_admin --inh-caps -all",
		"no CAP_NET_ADMIN":    "setpriv --bounding-set -net_admin --inh-caps -all",
		"an old kernel":       "setarch --uname-2.6",
		"a user namespace":    "unshare --map-root-user --mount --net",
		"read-only /proc/sys": `unshare --mount sh -c 'mount --bind -o ro /proc/sys /proc/sys && exec "$@"' -`,
	} {
		run := func(words ...string) string {
			cmd := exec.Command("sh", append([]string{"-c", restricted + ` env AGAIN=1 "$@"`, "-"}, words...)...)
			cmd.ExtraFiles = []*os.File{self}
			out, _ := cmd.CombinedOutput() // the output has the result
			return string(out)
		}
		for required, want := range map[string]string{"": "--- SKIP", "all": "--- FAIL"} {
			out := run("MKNET_REQUIRE="+required, "/proc/self/fd/3", "-test.v", "-test.run="+t.Name())
			if !strings.Contains(out, want) || !strings.Contains(out, "--privileged") {
				t.Errorf("%s, MKNET_REQUIRE=%s: want %s with the fix:\n%s", name, required, want, out)
			}
		}
		why := run("bash", "-c", string(host)+"why_no_private_host")
		if !regexp.MustCompile("root|Linux 6.1").MatchString(why) {
			t.Errorf("%s: host.sh says %q", name, why)
		}
	}
	if why := netlab.Run(t, "bash", "-c", string(host)+"why_no_private_host"); why != "" {
		t.Errorf("with all privileges, host.sh says %q", why)
	}
}
