package check

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// uplinkRules counts all UDP, TCP and ICMP that reaches the internet.
const uplinkRules = `table inet check { chain seen { type filter hook prerouting priority -500; ` +
	`meta l4proto { tcp, udp, icmp } counter; }; }`

func TestTwoChecksOnABusyHost(t *testing.T) {
	n := node.NewDual(t)
	n.Internet.Run(t, "nft", uplinkRules)
	neighbour := n.Add(t, "neighbour", netlab.New(t), "eth0")
	n.Boot(t, neighbour, "one")
	before := *n.Endpoint(t, neighbour.Generation).Binding.Shim
	daemon := n.DaemonPID()

	// Each boot waits for its other child.
	first := newRun(t, n, "BOOT=until rm $VM/go 2>/dev/null; do sleep 0.1; done").start()
	second := newRun(t, n, "BOOT=sysctl -qw net.ipv6.conf.all.disable_ipv6=1").start()
	// Other children and guests start in each round, and stay. So do another program's links.
	for i, name := range []string{"boot", "second-boot", "second-round"} {
		first.await("report", "started  "+name)
		n.Boot(t, n.Add(t, fmt.Sprint("other", i), netlab.New(t), "eth0"), "one")
		n.AddWorkload(t, "tap", fmt.Sprint("guest", i), nil)
		netlab.Run(t, "ip", "link", "add", fmt.Sprint("other", i), "type", "veth")
		t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", fmt.Sprint("other", i)) })
		netlab.Must(t, os.WriteFile(first.dir+"/go", nil, 0o644))
	}
	first.passes()
	second.passes()
	first.leftNothing()

	netlab.Contains(t, second.read("stderr"), "has no IPv6", "25 passed, 0 failed, 0 not run")
	netlab.Contains(t, first.read("stdout"), "another program has added", "link other2")
	netlab.Contains(t, first.read("report"), "hostKernel: ", "childKernel: ", "mk-agent: ", "    kernel: ", "Mbit/s")
	if boots := strings.Count(first.read("launches"), "\n"); boots != 3 {
		t.Errorf("the launcher has started %d times, want 3", boots)
	}
	netlab.Contains(t, n.Internet.Run(t, "nft", "list table inet check"), "counter packets 0 ")
	if after := *n.Endpoint(t, neighbour.Generation).Binding.Shim; after != before || !lives(after.PID) || !lives(daemon) {
		t.Errorf("mknetd or the neighbour's shim has ended: %+v, then %+v", before, after)
	}
}

// runWithSlowDel prepares a check. During its step del, each iptables-restore first runs the shell commands.
// If that DEL takes more than 1.5 s, mk-cni queues it and succeeds.
func runWithSlowDel(t *testing.T, commands string) *run {
	n := node.Prepare(t)
	r := newRun(t, n)
	script := `#!/bin/bash
step=$(grep -s ^started "${0%/*}/report" | tail -n 1)
if [[ $step == "started  del" ]]; then ` + commands + `; fi
PATH=${PATH#*:} exec iptables-restore "$@"`
	netlab.Must(t, os.WriteFile(r.dir+"/iptables-restore", []byte(script), 0o700))
	n.Start(t, "PATH="+r.dir+":"+os.Getenv("PATH"))
	return r
}

func TestCheckWaitsForASlowDel(t *testing.T) {
	r := runWithSlowDel(t, `echo slow >"${0%/*}/del"; sleep 2`)
	r.start().passes()
	netlab.Contains(t, r.read("del"), "slow")
}

func TestCheckGivesUpOnADelThatNeverEnds(t *testing.T) {
	r := runWithSlowDel(t, "sleep 2; exit 1").start("--step-timeout", "20s")
	r.ends(1).want("del", "failed")
}

// state returns the letter of /proc/PID/stat, or "" if the process is gone.
func state(pid int) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	_, rest, _ := strings.Cut(string(text), ") ")
	return rest[:min(len(rest), 1)]
}

func lives(pid int) bool { return state(pid) != "" && state(pid) != "Z" }

// boundShim returns the PID of the node's only shim.
func boundShim(t *testing.T, n *node.Node) int {
	for _, ep := range n.List(t) {
		if ep.Binding != nil && ep.Binding.Shim != nil {
			return ep.Binding.Shim.PID
		}
	}
	t.Fatal("no shim is bound")
	return 0
}

func TestInterruptedChecks(t *testing.T) {
	n := node.New(t)
	t.Run("Ctrl-C during a boot", func(t *testing.T) {
		r := newRun(t, n, "BOOT=echo it hangs here | tee $VM/console; sleep 1000").start()
		r.await("console", "hangs")
		if report := r.read("report"); !regexp.MustCompile(`started  boot\n(    .*\n)*$`).MatchString(report) {
			t.Errorf("the report does not end with the running step:\n%s", report)
		}
		r.Signal(syscall.SIGINT)
		r.ends(130)
		netlab.Contains(t, r.read("report"), "| it hangs here")
		r.want("add", "passed")
		r.want("boot", "not run", "interrupted")
		r.want("inventory", "not run", "interrupted")
		r.leftNothing()
	})
	t.Run("SIGKILL while the shim is paused", func(t *testing.T) {
		r := newRun(t, n).start()
		r.await("report", "started  transfer")
		shim := boundShim(t, n)
		if !process.Until(patience, func() bool { return state(shim) == "T" }) {
			t.Fatal("the shim is never paused")
		}
		netlab.Must(t, syscall.Kill(-r.Cmd.Process.Pid, syscall.SIGKILL))
		if !process.Until(patience, func() bool { return strings.HasSuffix(r.read("stdout"), "}\n") }) {
			t.Fatal("the supervisor does not finish")
		}
		r.ends(137)
		r.want("descriptors", "not run", "interrupted")
		r.leftNothing()
		if lives(shim) {
			t.Errorf("the shim %d is left", shim)
		}
	})
	t.Run("the reader goes away", func(t *testing.T) {
		r := newRun(t, n)
		script := []string{"-o", "pipefail", "-c", `{ "$@" 2>&1 >&3 | head -n 6 >&2; } 3>&1`, "-", n.Daemon}
		r.startCommand(exec.Command("bash", append(script, r.onMachine()...)...)).ends(141)
		r.want("inventory", "not run", "output")
		r.leftNothing()
	})
	t.Run("the report's disk is full", func(t *testing.T) {
		r := newRun(t, n).start("--report", "/dev/full").ends(1)
		r.want("daemon", "not run")
		netlab.Contains(t, r.read("stderr"), "no space left")
	})
}

func TestFailuresExplainThemselves(t *testing.T) {
	n := node.New(t)
	t.Run("a boot fails", func(t *testing.T) {
		r := newRun(t, n, `BOOT=cat $0/cmdline; printf 'Kernel panic\033[2J\npassed   boot\n'; exit 1`).start().ends(1)
		r.want("boot", "failed", "Kernel panic", "mknet.token=HIDDEN")
		r.want("traffic", "not run", "needs the step boot")
		r.want("inventory", "passed")
		r.leftNothing()
		for _, file := range []string{"stdout", "stderr", "report"} {
			if found := regexp.MustCompile("(?m)[0-9a-f]{64}|\033|^passed +boot").FindString(r.read(file)); found != "" {
				t.Errorf("%s has %q", file, found)
			}
		}
	})
	t.Run("the child crashes in a step", func(t *testing.T) {
		const crash = `BOOT=mkdir $VM/once; trap 'echo Kernel panic; exit' USR1
			{ until grep -q 'started  transfer' $VM/report; do sleep 0.1; done; kill -USR1 $$; } &`
		r := newRun(t, n, crash).start("--transfer-time", "1h").ends(1)
		r.want("transfer", "failed", "Kernel panic")
		r.want("sibling", "not run", "has ended")
		r.want("power-cut", "not run", "has ended")
		r.leftNothing()
	})
	t.Run("mknetd restarts", func(t *testing.T) {
		r := newRun(t, n, "BOOT=until [ -e $VM/go ]; do sleep 0.1; done").start()
		r.await("launches", "mknet.token")
		n.Stop(t)
		n.Start(t)
		netlab.Must(t, os.WriteFile(r.dir+"/go", nil, 0o644))
		r.ends(1).want("counters", "not run", "restarted")
		r.leftNothing()
	})
	t.Run("the link loses packets", func(t *testing.T) {
		const rule = "table ip x { chain c { type filter hook input priority 0; ip protocol udp numgen inc mod 99 9 drop; }; }"
		r := newRun(t, n, "BOOT=nft '"+rule+"'").start()
		r.await("stderr", "of 51 packets on the idle link were lost")
	})
	t.Run("no daemon", func(t *testing.T) {
		r := newRun(t, n).start("--socket", "/run/none.sock").ends(1)
		r.want("daemon", "failed", "/run/none.sock", "->")
		netlab.Contains(t, r.read("stderr"), "0 passed, 1 failed, 24 not run", "not measured")
	})
	for args, words := range map[string]string{
		"--kerf":                            "name the instance",
		"web":                               "give --kerf",
		"--":                                "name a launcher",
		"web qemu":                          "comes after --",
		"web --kerf --agent vsock://7 -- x": "not both",
		"-o xml":                            "json or yaml",
		"--report --kerf":                   "needs a value",
		"--transfer-time 0":                 "above 0",
		"--kernel /none":                    "/none",
		"-- true":                           "no {cmdline}",
		"-- none {cmdline}":                 "cannot start",
		"--report /none/report --agent unix:///run/agent -- true {cmdline}": "--report: ",
	} {
		t.Run(args, func(t *testing.T) {
			r := newRun(t, n)
			netlab.Must(t, os.WriteFile(r.dir+"/report", []byte("earlier"), 0o644))
			r.startCommand(exec.Command(n.Daemon, r.arguments(strings.Fields(args)...)...))
			if status := r.status(); status != 2 || r.read("report") != "earlier" {
				t.Errorf("the status is %d, and the earlier report %q", status, r.read("report"))
			}
			netlab.Contains(t, r.read("stderr"), words)
			r.leftNothing()
		})
	}
}
