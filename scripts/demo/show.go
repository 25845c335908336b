package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"mknet/tests/lab/process"
)

// stepLimit is long enough for virtual machines without KVM on a busy machine.
const stepLimit = 15 * time.Minute

// repeat calls try until it returns true, at most for stepLimit. It pauses longer than a try
// took, because in a virtual machine the tries would starve the program that they wait for.
func repeat(try func() bool) {
	for begin := time.Now(); ; {
		last := time.Now()
		if try() || time.Since(begin) > stepLimit {
			return
		}
		time.Sleep(max(50*time.Millisecond, 2*time.Since(last)))
	}
}

// machine is a place for commands.
type machine struct {
	*process.Shell
	name  string // for the prompt
	enter string // command that enters the namespaces of a child; empty if the shell is there
}

func (m *machine) run(line string) (output string, status int, err error) {
	if m.enter != "" {
		line = m.enter + " bash -o pipefail -c " + quoted(line)
	}
	return m.Run(line, stepLimit)
}

// quoted returns text as one word of the shell.
func quoted(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }

func indented(output string) string { return "  " + strings.ReplaceAll(output, "\n", "\n  ") }

// show prints the steps and counts those that fail.
type show struct {
	out    io.Writer
	brief  bool // print only the title of a good step, instead of its command and output
	failed int
}

func (s *show) chapter(title string) { fmt.Fprintf(s.out, "\n%s\n", title) }

// expect describes the correct result of a command.
type expect struct {
	fails  bool     // the exit status is not 0
	status int      // the exit status
	has    []string // the output has all of these
	lacks  []string // the output has none of these
	await  bool     // repeat the command until the result is correct; the demo ends if it never is
}

// step runs a command, prints it with its output, and checks the result.
func (s *show) step(title string, m *machine, line string, want expect) string {
	var out, fault string
	repeat(func() bool {
		printed, status, err := m.run(line)
		if err != nil {
			panic(fmt.Errorf("%s: %s: %w", m.name, line, err))
		}
		out, fault = printed, want.fault(printed, status)
		return fault == "" || !want.await
	})
	text := m.name + "# " + line
	if out != "" {
		text += "\n" + indented(out)
	}
	s.verdict(title, text, fault)
	if fault != "" && (want.await || !s.brief) { // each step of the story needs those before it
		panic(fmt.Errorf("without it, the demo cannot go on: %s", title))
	}
	return out
}

func (e expect) fault(out string, status int) string {
	var faults []string
	if e.fails && status == 0 {
		faults = append(faults, "it succeeded, but must not")
	}
	if !e.fails && status != e.status {
		faults = append(faults, fmt.Sprintf("exit status %d, not %d", status, e.status))
	}
	for _, text := range e.has {
		if !strings.Contains(out, text) {
			faults = append(faults, fmt.Sprintf("the output lacks %q", text))
		}
	}
	for _, text := range e.lacks {
		if strings.Contains(out, text) {
			faults = append(faults, fmt.Sprintf("the output has %q", text))
		}
	}
	return strings.Join(faults, "; ")
}

// verdict prints a step. If fault is empty, the step succeeded.
func (s *show) verdict(title, text, fault string) {
	if fault == "" && s.brief {
		text = "ok " + title
	}
	fmt.Fprintln(s.out, "   "+strings.ReplaceAll(text, "\n", "\n   "))
	if fault != "" {
		s.failed++
		fmt.Fprintf(s.out, "FAILED: %s: %s\n", title, fault)
	}
}

// await repeats a command until it succeeds, without showing it.
func (s *show) await(m *machine, line string) {
	failed := false
	repeat(func() bool {
		_, status, err := m.run(line)
		failed = err == nil && status != 0
		return !failed
	})
	if failed {
		s.do(m, line) // for its error
	}
}

// awaitProgram is like await, but ends the demo at once if the background program with that name has exited.
func (s *show) awaitProgram(m *machine, name, line string) {
	s.await(m, "! kill -0 $"+name+" || { "+line+"; }")
	s.do(m, "kill -0 $"+name+" 2>/dev/null || { echo it has exited, see its log above; false; }")
}

// do runs a command without showing it. If it fails, the demo ends.
func (s *show) do(m *machine, line string) string {
	out, status, err := m.run(line)
	if err != nil || status != 0 {
		panic(fmt.Errorf("%s: %s: exit status %d: %w", m.name, line, status, errors.Join(err, errors.New(out))))
	}
	return out
}

// start is like background, and shows the command.
func (s *show) start(m *machine, name, line string) {
	s.verdict("start "+name, m.name+"# "+line+" &", "")
	s.background(m, name, line)
}

// background runs a program in the background of m's shell. The shell variable name gets its
// process ID. The program ends with the shell.
func (s *show) background(m *machine, name, line string) {
	_, _, err := m.Run(fmt.Sprintf("mkdir -p /run/log; setpriv --pdeathsig KILL %s %s >>/run/log/%s 2>&1 & %s=$!", m.enter, line, name, name), stepLimit)
	if err != nil {
		panic(fmt.Errorf("%s: %s: %w", m.name, line, err))
	}
}
