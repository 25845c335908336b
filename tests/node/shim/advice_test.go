package shim

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// runtime follows the table of exit codes for one child.
type runtime struct {
	*guest
	flags      []string // for each shim
	wrongFlags []string // until the table says to fix them
	makesBind  bool     // it uses --nonce-file
	newestBoot string   // a sandbox generation; empty: its own
	lastCause  string   // in the last event of the last shim

	// meanwhile happens beside the first shim, and afterwards when that has ended, both without the runtime.
	meanwhile  func(*shim)
	afterwards func()
	// repair is the work of a person whom the table tells to fix something.
	repair func()
}

// advice is one next step of the table. follow returns false if the runtime must stop.
type advice struct {
	text   string
	follow func(*testing.T, *runtime) bool
}

func goOn(*testing.T, *runtime) bool { return true }

func callForRepair(_ *testing.T, r *runtime) bool {
	r.repair()
	return true
}

func bootAgain(t *testing.T, r *runtime) bool {
	r.renew(t)
	r.boot(t)
	return true
}

var advices = []advice{
	{"stop", func(*testing.T, *runtime) bool { return false }},
	{"start another shim", goOn},
	{"start another shim if the child runs", goOn},
	{"fix them", func(_ *testing.T, r *runtime) bool {
		r.wrongFlags = nil
		return true
	}},
	{"stop if the last event has the cause `gone`. Otherwise start another shim", func(_ *testing.T, r *runtime) bool {
		return r.lastCause != "gone"
	}},
	{
		"stop if a newer boot has the endpoint. Otherwise UNBIND the sandbox generation in its `binding`, and start another shim",
		func(t *testing.T, r *runtime) bool {
			if r.n.Endpoint(t, r.ep.Generation).Binding.Generation == r.newestBoot {
				return false
			}
			r.unbind(t)
			return true
		},
	},
	{"boot the child again, with a new token for both ends", bootAgain},
	{"update the older one", callForRepair},
	{"fix `--agent` or the child's identity", bootAgain},
	{
		"if it did that by itself, boot it with a new token and sandbox generation. Start a shim with these",
		func(t *testing.T, r *runtime) bool {
			bootedByRuntime := r.n.Endpoint(t, r.ep.Generation).Binding.Sandbox != r.sandbox
			return bootedByRuntime || bootAgain(t, r)
		},
	},
	{"give it to root, with mode 0400, in a directory that root can write", func(t *testing.T, r *runtime) bool {
		netlab.Must(t, os.Chown(r.token(), 0, 0))
		netlab.Must(t, os.Chmod(r.token(), 0o400))
		return true
	}},
	{"fix the cause that the message names, and start another shim", callForRepair},
}

// readTable returns the advice of spec/runtime.md for each exit code.
func readTable(t *testing.T) map[int]advice {
	t.Helper()
	page, err := os.ReadFile("../../../spec/runtime.md")
	netlab.Must(t, err)
	table := map[int]advice{}
	for _, row := range regexp.MustCompile(`(?m)^\| ([0-9, ]+) \| .* \| (.*) \|$`).FindAllStringSubmatch(string(page), -1) {
		i := slices.IndexFunc(advices, func(a advice) bool { return a.text == row[2] })
		if i < 0 {
			t.Fatalf("no function follows the advice %q", row[2])
		}
		for number := range strings.SplitSeq(row[1], ", ") {
			code, err := strconv.Atoi(number)
			netlab.Must(t, err)
			table[code] = advices[i]
		}
	}
	return table
}

// loop starts shims until the child is online or the table says to stop. It returns their exit codes.
func (r *runtime) loop(t *testing.T, table map[int]advice) (codes []int, online bool) {
	t.Helper()
	for len(codes) < 3 {
		s := r.nextShim(t)
		if len(codes) == 0 && r.meanwhile != nil {
			r.meanwhile(s)
		} else if s.connects(t) {
			r.waitOnline(t)
			return codes, true
		}
		code, said := s.end(t)
		t.Logf("exit code %d: %s", code, said)
		codes = append(codes, code)
		r.lastCause = s.lastEvent(t).Offline.Cause
		if code != 137 && !strings.HasPrefix(s.lastEvent(t).String(), "leaving") {
			t.Errorf("the events do not show the end: %v", s.events(t))
		}
		if len(codes) == 1 && r.afterwards != nil {
			r.afterwards()
		}
		step, ok := table[code]
		if !ok || !step.follow(t, r) {
			break
		}
		// A short time limit is only for a shim that must fail.
		r.flags = append(r.flags, "--connect-timeout", "1m")
	}
	return codes, false
}

func (r *runtime) nextShim(t *testing.T) *shim {
	t.Helper()
	flags := slices.Concat(r.flags, r.wrongFlags)
	if r.makesBind {
		netlab.Must(t, os.WriteFile(r.dir+"/nonce", []byte(r.bind(t)), 0o600))
		flags = append(flags, "--nonce-file", r.dir+"/nonce")
	}
	return r.startShim(t, flags...)
}

func TestExitCodesAndTheirAdvice(t *testing.T) {
	suite.Slow(t)
	table := readTable(t)
	help := netlab.Run(t, netlab.Program(t, "mk-shim"), "run", "--help")
	for _, number := range regexp.MustCompile(`(?m)(?:^|  ) *(\d+) [a-z]`).FindAllStringSubmatch(help, -1) {
		if code, _ := strconv.Atoi(number[1]); table[code].text == "" {
			t.Errorf("the table lacks code %d of --help", code)
		}
	}
	for code := range table {
		if !slices.ContainsFunc(faults, func(f fault) bool { return f.code == code }) {
			t.Errorf("no case provokes code %d", code)
		}
	}
	n := node.New(t)
	for _, f := range faults {
		n.Run(t, strconv.Itoa(f.code)+" "+f.name, func(t *testing.T) {
			r := &runtime{guest: newGuest(t, n, "c1")}
			f.provoke(t, r)
			codes, online := r.loop(t, table)
			if !slices.Equal(codes, []int{f.code}) || online == f.final {
				t.Errorf("exit codes %v, online %t; want only %d, and online %t", codes, online, f.code, !f.final)
			}
		})
	}
}

// This case is not among the faults, because the shim waits 15 s for mknetd.
func TestAdviceIfMknetdDoesNotAnswer(t *testing.T) {
	n := node.New(t)
	r := &runtime{guest: newGuest(t, n, "c1")}
	r.boot(t)
	n.Stop(t)
	r.afterwards = func() { n.Start(t) }
	codes, online := r.loop(t, readTable(t))
	if !slices.Equal(codes, []int{3}) || !online {
		t.Errorf("exit codes %v, online %t; want only 3, and online", codes, online)
	}
}
