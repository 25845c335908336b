package child

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
)

// The commands that run a job.
const (
	onConsole = "child run"
	withExec  = "child run --exec"
	inSandbox = "child run --strict" // the supervision of run --child
	plainRun  = "run"
	strictRun = "run --strict"
)

// The ways to stop a job.
const (
	oneSignal   = "SIGTERM"
	twoSignals  = "two signals"  // the job ignores the first
	stopTimeout = "stop timeout" // the job ignores the signal
	killFront   = "SIGKILL"
)

// victims has the processes of each command.
var victims = map[string][]string{
	onConsole: {"mknetd", "job", "agent", "shim", "launcher"},
	withExec:  {"mknetd", "job", "agent", "shim", "launcher"},
	inSandbox: {"mknetd", "job", "agent", "shim", "launcher", "first process", "virtiofsd"},
	plainRun:  {"mknetd", "job", "first process"},
	strictRun: {"mknetd", "job", "first process"},
}

// fault pauses or kills a process. The zero value does nothing.
type fault struct {
	victim string
	signal syscall.Signal
}

func (f fault) String() string {
	switch f.signal {
	case syscall.SIGSTOP:
		return "paused " + f.victim
	case syscall.SIGKILL:
		return "dead " + f.victim
	}
	return "no fault"
}

// stopCase is one job that must end.
type stopCase struct {
	command string
	blocked string
	fault   fault
	stop    string
}

func (c stopCase) String() string {
	return fmt.Sprintf("%s, %s blocked, %s, %s", c.command, c.blocked, c.fault, c.stop)
}

func (c stopCase) hasChild() bool { return c.command != plainRun && c.command != strictRun }

// mustEnd is false where a local command would go on too: run has no time limit, and continues no paused command.
func (c stopCase) mustEnd() bool {
	if c.hasChild() || c.stop == killFront {
		return true
	}
	return c.stop != stopTimeout && c.fault != fault{"job", syscall.SIGSTOP}
}

// statuses returns the exit statuses that are right. A death races with the stop, and two signals with each other.
func (c stopCase) statuses() []int {
	right := map[string][]int{oneSignal: {143}, twoSignals: {130, 143}, stopTimeout: {130}, killFront: {137}}[c.stop]
	switch {
	case c.fault.victim == "mknetd" && c.blocked == "report": // the report needs its records
		return append(right, 125)
	case c.fault.victim == "mknetd", c.fault.victim == "shim", c.fault.signal != syscall.SIGKILL:
		return right
	}
	return append(right, 122, 125, 137)
}

// allStopCases returns the whole cross.
func allStopCases() (all []stopCase) {
	for _, command := range []string{onConsole, withExec, inSandbox, plainRun, strictRun} {
		faults := []fault{{}}
		for _, victim := range victims[command] {
			faults = append(faults, fault{victim, syscall.SIGSTOP}, fault{victim, syscall.SIGKILL})
		}
		for _, f := range faults {
			for _, blocked := range blockedStreams {
				for _, stop := range []string{oneSignal, twoSignals, stopTimeout, killFront} {
					all = append(all, stopCase{command, blocked, f, stop})
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(c stopCase) bool { return !c.mustEnd() })
}

// pairs returns the combinations that a part of the cross must have. All pairs of stream and fault would double it.
func (c stopCase) pairs() [][2]any {
	return [][2]any{
		{c.command, c.blocked}, {c.command, c.fault}, {c.command, c.stop}, {c.stop, c.blocked}, {c.stop, c.fault},
	}
}

// coverPairs picks cases until each of their pairs has occurred. Cases with many new pairs come first.
func coverPairs(all []stopCase, seed uint64) (part []stopCase) {
	order := rand.New(rand.NewPCG(seed, 0)).Perm(len(all))
	seen := map[[2]any]bool{}
	for wanted := len(stopCase{}.pairs()); wanted > 0; wanted-- {
		for _, i := range order {
			fresh := slices.DeleteFunc(all[i].pairs(), func(pair [2]any) bool { return seen[pair] })
			if len(fresh) < wanted {
				continue
			}
			part = append(part, all[i])
			for _, pair := range fresh {
				seen[pair] = true
			}
		}
	}
	return part
}
