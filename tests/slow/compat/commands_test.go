//go:build compat

package compat

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

var (
	helpCommands = regexp.MustCompile(`(?s)[Cc]ommands:\n(.*?)\n\n`)
	helpFlag     = regexp.MustCompile(`(?m)^  (?:(-\w), |    )(--[\w-]+)( \S)?`) // the last group: it takes a value
)

type answer struct {
	out string
	err error
}

// answers saves most calls of today's programs, because the releases share most flags.
var answers = map[string]answer{}

// askOnce is for a command with an output that depends only on its arguments.
func askOnce(program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	a, known := answers[cmd.String()]
	if !known {
		out, err := cmd.CombinedOutput()
		a = answer{string(out), err}
		answers[cmd.String()] = a
	}
	return a.out, a.err
}

// helpOf returns the help, or the error about the arguments.
func helpOf(program string, args ...string) string {
	out, _ := askOnce(program, append(slices.Clone(args), "--help")...)
	return out
}

// Today's programs know every command and flag in the help of a release.
func TestCommandsAndFlags(t *testing.T) {
	for _, release := range releases {
		old := programs(t, release)
		for _, program := range []string{old.Daemon, old.Shim, old.Agent} {
			name := filepath.Base(program)
			n := compareCommand(t, program, netlab.Program(t, name), nil)
			if t.Logf("%s %s: %d flags", release, name, n); n < 8 {
				t.Errorf("%s %s: the help has an unknown form", release, name)
			}
		}
	}
}

// compareCommand compares a command and those below it, and returns the number of flags.
func compareCommand(t *testing.T, old, now string, command []string) (flags int) {
	t.Helper()
	line := strings.Join(append([]string{filepath.Base(now)}, command...), " ")
	if !strings.Contains(helpOf(now, command...), "Usage: "+line) {
		t.Errorf("%s: the command is gone (%s)", line, old)
		return 0
	}
	help := helpOf(old, command...)
	_, flagList, _ := strings.Cut(help, "Flags:\n") // an example above it may show another program's flags
	for _, found := range helpFlag.FindAllStringSubmatch(flagList, -1) {
		for _, flag := range found[1:3] {
			if flag == "" || found[2] == "--help" {
				continue
			}
			flags++
			args := append(slices.Clone(command), "--help", flag)
			if found[3] != "" {
				args = append(args, "1")
			}
			out, err := askOnce(now, args...)
			if err != nil && !strings.Contains(out, `invalid argument "1"`) {
				t.Errorf("%s %s (%s): %s", line, flag, old, out)
			}
		}
	}
	for _, list := range helpCommands.FindAllStringSubmatch(help, -1) {
		for row := range strings.Lines(list[1]) {
			if name := strings.Fields(row)[0]; name != "help" && name != "completion" {
				flags += compareCommand(t, old, now, append(slices.Clone(command), name))
			}
		}
	}
	return flags
}

// namesIn returns the first group of each match in the source of a release's package.
func namesIn(t *testing.T, release, dir, pattern string) (names []string) {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join(source(t, release), dir, "*.go")) // the pattern is valid
	for _, file := range slices.DeleteFunc(files, func(f string) bool { return strings.HasSuffix(f, "_test.go") }) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, found := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
			names = append(names, string(found[1]))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// Each key that a release accepts in mknetd's file is accepted today. Keys in groups have
// flags, which TestCommandsAndFlags compares.
func TestConfigurationKeys(t *testing.T) {
	dir := t.TempDir()
	for _, release := range releases {
		known := 0
		for _, key := range namesIn(t, release, "mknetd/internal/config", `json:"(\w+)"`) {
			file := filepath.Join(dir, key+".yaml")
			if err := os.WriteFile(file, []byte(key+":\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			if _, err := askOnce(programs(t, release).Daemon, "config", "check", "--config", file); err != nil {
				continue
			}
			known++
			if out, err := askOnce(netlab.Program(t, "mknetd"), "config", "check", "--config", file); err != nil {
				t.Errorf("%s: %s", release, out)
			}
		}
		if known < 20 {
			t.Errorf("%s: found only %d keys", release, known)
		}
	}
}

// mk-cni ignores unknown keys. So a key counts as read if a wrong value is refused.
func TestCNIKeys(t *testing.T) {
	const tableRow = `(?m)^\t+\{?(?:Name: +)?"([\w-]+)"[:,]` // the fields have names from 0.6 on
	reads := func(program, key string) bool {
		cmd := exec.Command(program)
		cmd.Env = []string{"CNI_COMMAND=ADD", "CNI_CONTAINERID=c", "CNI_IFNAME=eth0", "CNI_NETNS=/run/netns/none", "CNI_PATH=/run"}
		cmd.Stdin = strings.NewReader(`{"cniVersion": "1.1.0", "name": "n", "type": "mk-cni", "` + key + `": [[1]]}`)
		out, err := cmd.Output()
		return err != nil && strings.Contains(string(out), key) && strings.Contains(string(out), "[[1]]")
	}
	for _, release := range releases {
		names := namesIn(t, release, "mk-cni/internal/config", tableRow) // until 0.8
		names = append(names, namesIn(t, release, "internal/cniconfig", tableRow)...)
		keys := slices.DeleteFunc(names, func(key string) bool {
			return !reads(programs(t, release).CNI, key)
		})
		if len(keys) < 15 {
			t.Errorf("%s: found only the keys %q", release, keys)
		}
		for _, key := range keys {
			if !reads(netlab.Program(t, "mk-cni"), key) {
				t.Errorf("%s: the key %s is ignored today", release, key)
			}
		}
	}
}
