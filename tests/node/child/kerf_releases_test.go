package child

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// These three differ the most: in the verb that boots, in the verb that takes its options, and in the console.
func TestKerfReleases(t *testing.T) { testKerfReleases(t, kerf.MK2, kerf.MK5, kerf.Since(t, kerf.MK6)) }

func TestKerfReleasesInBetween(t *testing.T) {
	suite.Target(t, "sweep")
	testKerfReleases(t, kerf.MK3, kerf.MK4, kerf.MK6)
}

func testKerfReleases(t *testing.T, releases ...kerf.Release) {
	n := node.New(t)
	for _, release := range releases {
		t.Run(release.String(), func(t *testing.T) {
			h := newKerfHost(t, n, release)
			t.Run("console", h.testConsoleIsNamedOnce)
			t.Run("options", h.testOptionsFindTheirVerb)
			t.Run("token and power cut", h.testTokenAndPowerCut)
		})
	}
}

func (h *kerfHost) testConsoleIsNamedOnce(t *testing.T) {
	console := "console=" + h.Release.Console()
	failed := h.create(t)
	failed.instance.DieWith(panicWords)
	failed.job("exit 0").ends(125, panicWords)
	cmdline := failed.instance.Cmdline()
	isKerfs := strings.HasSuffix(cmdline, console) // kerf appends its words, and mknet's come first
	if strings.Count(cmdline, "console=") != 1 || isKerfs != (h.Release >= kerf.MK4) {
		t.Errorf("the command line is %q", cmdline)
	}

	// kerf's word would become an argument of the command.
	r := h.create(t).idle("-c", "quiet -- busybox echo answer")
	r.ends(0)
	r.await("stdout", "answer\n", 1)
}

func (h *kerfHost) testOptionsFindTheirVerb(t *testing.T) {
	h.create(t).job("exit 0", "--no-such-option=1").refused("No such option: --no-such-option")
	options := []string{"--console", "ttynull", "-c", "quiet"}
	words := []string{" quiet", " console=ttynull"}
	if h.Release >= kerf.MK6 {
		options = append([]string{"--lockdown", "integrity", "--append=loglevel=7"}, options...)
		words = append(words, " lockdown=integrity", " loglevel=7")
		h.create(t).idle("-c", "-- busybox true", "--lockdown=integrity").refused("--lockdown", "behind the --")
		h.create(t).idle("--append=-- busybox true").refused("the -- of --append")
		h.create(t).idle("--attach").refused("--attach")
	}
	r := h.create(t).job("busybox cat /proc/cmdline", options...)
	r.ends(0)
	netlab.Contains(t, r.read("stdout"), words...)
	r.leftAfterJobs(1)
}

func (h *kerfHost) testTokenAndPowerCut(t *testing.T) {
	r := h.create(t)
	r.instance.Hang()
	r.exec(`trap "echo ignored" TERM; echo runs; while :; do busybox sleep 0.1; done`, "--stop-timeout=1h")
	r.await("stdout", "runs", 1)

	token := regexp.MustCompile(`mknet.token=\w+`).FindString(r.instance.Cmdline())
	search := []string{"grep", "-rlF", token, "/run/kerf", kerf.ClaimsDir}
	if h.Release >= kerf.MK6 {
		netlab.Contains(t, netlab.Run(t, search[0], search[1:]...), fmt.Sprint(r.instance.ID, ".json"))
	}
	stranger := slices.Concat([]string{"--reuid=1234", "--regid=1234", "--clear-groups"}, search)
	if found, _ := h.Shell("setpriv " + strings.Join(stranger, " ")).Output(); len(found) > 0 {
		t.Errorf("another user reads the token in %s", found)
	}

	r.Signal(syscall.SIGTERM)
	r.await("stdout", "ignored", 1)
	time.Sleep(250 * time.Millisecond) // an earlier signal would count as an echo of the first
	r.Signal(syscall.SIGTERM)
	r.ends(143)
	r.left("ready", "load", "start", "kill --force", "unload")
}

func TestDoctorNamesANewerKerf(t *testing.T) {
	n := node.Prepare(t)
	for _, release := range []kerf.Release{kerf.MK2, kerf.Newest, kerf.Newest + 1, kerf.Newest + 3} {
		t.Run(release.String(), func(t *testing.T) {
			out, _ := kerf.New(t, n, release).Command("doctor", "--check", "kerf").CombinedOutput() // its words tell
			if release > kerf.Newest {
				netlab.Contains(t, string(out), strings.TrimSuffix(release.String(), ".0"), "newer")
			} else {
				netlab.Contains(t, string(out), "nothing is wrong")
			}
		})
	}
}
