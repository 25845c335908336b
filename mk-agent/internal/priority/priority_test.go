package priority

import (
	"maps"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

type setting struct {
	policy uint32
	nice   int32
}

var usual, raised = setting{unix.SCHED_NORMAL, 0}, setting{unix.SCHED_BATCH, raisedNice}

// begin gives all threads a setting until the test ends.
func begin(t *testing.T, s setting) {
	suite.Root(t)
	before, err := unix.SchedGetAttr(0, 0)
	netlab.Must(t, err)
	t.Cleanup(func() { setAllThreads(*before) })
	if !setAllThreads(unix.SchedAttr{Policy: usual.policy, Nice: -1}) {
		netlab.Missing(t, unix.EPERM, "give the test CAP_SYS_NICE")
	}
	setAllThreads(unix.SchedAttr{Policy: s.policy, Nice: s.nice})
}

func expect(t *testing.T, when string, want setting) {
	t.Helper()
	got := map[setting]bool{}
	for _, thread := range threads() {
		if attr, err := unix.SchedGetAttr(thread, 0); err == nil { // a thread may have ended
			got[setting{attr.Policy, attr.Nice}] = true
		}
	}
	if !maps.Equal(got, map[setting]bool{want: true}) {
		t.Errorf("%s: the threads have %v, want %v", when, got, want)
	}
}

func TestPriorityIsRaisedWhileAnyLinkIsBusy(t *testing.T) {
	begin(t, usual)
	lowerFirst := Raise()
	lowerSecond := Raise()
	expect(t, "two links", raised)
	started := make(chan struct{})
	end := make(chan struct{})
	defer close(end)
	for range 20 { // some of them need a new thread
		go func() {
			runtime.LockOSThread()
			started <- struct{}{}
			<-end
		}()
		<-started
	}
	lowerFirst()
	expect(t, "one link", raised)
	lowerSecond()
	expect(t, "no link", usual)
}

func TestCommandInheritsNothing(t *testing.T) {
	begin(t, usual)
	defer Raise()()
	var stat []byte
	var err error
	Usual(func() { stat, err = exec.Command("cat", "/proc/self/stat").Output() })
	netlab.Must(t, err)
	if fields := strings.Fields(string(stat)); fields[18] != "0" || fields[40] != "0" { // proc_pid_stat(5)
		t.Errorf("the command has nice %s and policy %s", fields[18], fields[40])
	}
	expect(t, "after its start", raised)
}

func TestOperatorsChoiceStays(t *testing.T) {
	for _, chosen := range []setting{{unix.SCHED_NORMAL, 5}, {unix.SCHED_NORMAL, -20}, {unix.SCHED_BATCH, 0}} {
		begin(t, chosen)
		lower := Raise()
		expect(t, "busy", chosen)
		lower()
		expect(t, "idle", chosen)
	}
}
