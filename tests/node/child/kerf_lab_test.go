package child

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// kerfHost is a node on Multikernel Linux.
type kerfHost struct {
	*kerf.Host
	node      *node.Node
	instances int
}

func newKerfHost(t *testing.T, n *node.Node, release kerf.Release) *kerfHost {
	return &kerfHost{Host: kerf.New(t, n, release), node: n}
}

// shell runs the user's own commands.
func (h *kerfHost) shell(t *testing.T, script string) {
	t.Helper()
	if out, err := h.Shell(script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

// kerfRun is one `child run --kerf`.
type kerfRun struct {
	*vm
	host     *kerfHost
	instance *kerf.Instance
}

// create prepares a run on a new instance, with more options of kerf create.
func (h *kerfHost) create(t *testing.T, options ...string) *kerfRun {
	h.instances++
	return h.runOn(t, h.Create(t, fmt.Sprint("web", h.instances), options...))
}

func (h *kerfHost) runOn(t *testing.T, i *kerf.Instance) *kerfRun {
	return &kerfRun{vm: newVM(t, h.node, i.Name), host: h, instance: i}
}

// next prepares another run on the same instance.
func (r *kerfRun) next() *kerfRun { return r.host.runOn(r.t, r.instance) }

// with starts the run with just these arguments.
func (r *kerfRun) with(args ...string) *kerfRun {
	r.startCommand(r.host.Command(append(r.arguments("--kerf"), args...)...))
	return r
}

func (r *kerfRun) load(flags, options []string) *kerfRun {
	files := []string{"--", "--kernel=" + r.host.Kernel, "--initrd", r.host.Initrd}
	return r.with(slices.Concat(flags, files, options)...)
}

// idle starts a child without a job, with more options of kerf load.
func (r *kerfRun) idle(options ...string) *kerfRun { return r.load(nil, options) }

// job starts a child with a script as its job.
func (r *kerfRun) job(script string, options ...string) *kerfRun {
	return r.load([]string{"--exec", "sh -c '" + script + "'"}, options)
}

// online waits until a child without a job reaches its gateway.
func (r *kerfRun) online() *kerfRun {
	r.t.Helper()
	gateway := r.awaitOnline().Gateway.String()
	netlab.Await(r.t, r.Process, node.Patience, func() error {
		_, err := netlab.TryIn(fmt.Sprintf("/proc/%d/ns/net", r.instance.PID()), "ping", "-c1", "-W1", gateway)
		return err
	})
	return r
}

// interrupt presses Ctrl-C.
func (r *kerfRun) interrupt() {
	r.t.Helper()
	netlab.Must(r.t, syscall.Kill(-r.Cmd.Process.Pid, syscall.SIGINT))
	r.ends(130)
}

// left checks the state of the instance, all calls of kerf for it, and that the endpoint is gone.
func (r *kerfRun) left(status string, calls ...string) {
	r.t.Helper()
	if got := r.instance.Calls(); !slices.Equal(got, calls) {
		r.t.Errorf("kerf has done %q, want %q", got, calls)
	}
	if got := r.instance.Status(); got != status {
		r.t.Errorf("the instance is %s, want %s", got, status)
	}
	r.leftNothing()
}

// leftAfterJobs is left for so many complete boots. On a busy host, a child powers off too late and gets a kill.
func (r *kerfRun) leftAfterJobs(boots int) {
	r.t.Helper()
	calls := strings.Join(r.instance.Calls(), " ") + " "
	if !regexp.MustCompile(fmt.Sprintf("^(load start (kill --force )?unload ){%d}$", boots)).MatchString(calls) {
		r.t.Errorf("kerf has done %q, want %d complete boots", calls, boots)
	}
	r.leftNothing()
}

// paste runs a piece of advice: the words of the last message that match the pattern.
func (r *kerfRun) paste(pattern string) {
	r.t.Helper()
	advice := regexp.MustCompile(pattern).FindString(r.read("stderr"))
	if advice == "" {
		r.t.Fatalf("child run gives no advice like %q", pattern)
	}
	r.host.shell(r.t, advice)
}

// refused checks that the run has ended with these words, before any call for the instance.
func (r *kerfRun) refused(words ...string) *kerfRun {
	r.t.Helper()
	r.ends(125, words...)
	r.left("ready")
	return r
}

// lacks checks that neither output has the words, nor a token.
func (r *kerfRun) lacks(words ...string) {
	r.t.Helper()
	said := r.read("stdout") + r.read("stderr")
	for _, word := range words {
		if strings.Contains(said, word) {
			r.t.Errorf("child run says %q", word)
		}
	}
	if regexp.MustCompile(`[0-9a-f]{64}`).MatchString(said) {
		r.t.Error("child run shows the token")
	}
}

func until(t *testing.T, event string, happened func() bool) {
	t.Helper()
	if !process.Until(node.Patience, happened) {
		t.Fatalf("not within %s: %s", node.Patience, event)
	}
}
