package firewall

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-iptables/iptables"

	"mknet/internal/crash"
	"mknet/internal/linux/netns"
	"mknet/internal/text/quote"
	"mknet/spec/endpoint"
)

var committed = crash.New("firewall.committed")

const (
	// waitSeconds is how long iptables waits for the xtables lock.
	waitSeconds = "5"
	// runLimit limits one call. Legacy iptables rewrites a whole table each time.
	runLimit = 35 * time.Second
	// resourceProblem is RESOURCE_PROBLEM of xtables.h: another program holds the lock,
	// or the kernel refused a change.
	resourceProblem = 4
)

// tools are the programs of one flavour of iptables.
type tools struct {
	dialect
	program string
	restore string
	legacy  bool
	lib     *iptables.IPTables // cannot time out: use it only after restore has answered
}

// flavour is a folder in mknetd's container image. The image has both flavours of iptables,
// but "iptables" is missing until this folder exists.
const flavour = "/iptables/flavour"

// hostProgram returns the host's iptables. In a container it takes the flavour that the
// node's rules are in.
func hostProgram(ctx context.Context) (string, error) {
	if _, err := exec.LookPath("iptables"); err == nil {
		return "iptables", nil
	}
	found := "nft"
	if tables, _ := os.ReadFile(dialects[endpoint.IPv4].legacyTables); len(tables) > 0 { // else iptables-legacy would create the tables
		rules, err := execute(ctx, "", "iptables-legacy-save")
		if err != nil {
			return "", err
		}
		others, _ := execute(ctx, "", "iptables-nft-save") // fails if the kernel has no nf_tables
		found = flavourOf(rules, others)
	}
	if err := os.Symlink(found, flavour); err != nil {
		return "iptables-" + found, nil // not in the image
	}
	return "iptables", nil
}

// flavourOf chooses by the saved rules of both flavours. mknet's own rules decide first,
// because running endpoints depend on them. Next come the chains that kubelet makes for
// this purpose, and last the number of rules.
func flavourOf(legacy, nft string) string {
	for _, sign := range []string{"\n:MKNET-PRE ", "\n:KUBE-IPTABLES-HINT ", "\n:KUBE-KUBELET-CANARY ", "\n-A "} {
		switch more := strings.Count(legacy, sign) - strings.Count(nft, sign); {
		case more > 0:
			return "legacy"
		case more < 0:
			return "nft"
		}
	}
	return "nft"
}

// findTools finds the programs that belong to "iptables", "ip6tables" or one of their flavours.
func findTools(ctx context.Context, program string) (t tools, err error) {
	t.program, t.dialect = program, dialects[endpoint.IPv4]
	protocol := iptables.ProtocolIPv4
	if strings.HasPrefix(program, "ip6") {
		t.dialect, protocol = dialects[endpoint.IPv6], iptables.ProtocolIPv6
	}
	path, err := exec.LookPath(program)
	if err != nil {
		return t, fmt.Errorf("%w (install the package iptables)", err)
	}
	if t.restore, err = exec.LookPath(program + "-restore"); err != nil {
		return t, err
	}
	version, err := execute(ctx, "", path, "--version")
	if err != nil {
		return t, err
	}
	t.legacy = !strings.Contains(version, "nf_tables")
	if t.lib, err = iptables.New(iptables.Path(path), iptables.IPFamily(protocol), iptables.Timeout(5)); err != nil {
		return t, fmt.Errorf("%s: %w", path, err)
	}
	return t, nil
}

// script has the lines for iptables-restore, by table.
type script map[string][]string

func (c script) add(table string, lines ...string) {
	if len(lines) > 0 {
		c[table] = append(c[table], lines...)
	}
}

// rewrite adds the lines that leave a chain with only these rules. They make a missing chain.
func (c script) rewrite(at chainID, rules []string) {
	c.add(at.table, ":"+at.chain+" - [0:0]")
	for _, r := range rules {
		c.add(at.table, "-A "+at.chain+" "+r)
	}
}

// tables has filter last: it accepts packets, so masquerading must work first.
var tables = []string{"raw", "mangle", "security", "nat", "filter"}

func (c script) text() string {
	var b strings.Builder
	for _, table := range tables {
		if lines := c[table]; len(lines) > 0 {
			fmt.Fprintf(&b, "*%s\n%s\nCOMMIT\n", table, strings.Join(lines, "\n"))
		}
	}
	return b.String()
}

// run calls iptables-restore. It changes each table completely or not at all, but after
// an error some tables may have changed.
func (t tools) run(ctx context.Context, c script) (string, error) {
	out, err := execute(ctx, c.text(), t.restore, "--noflush", "-w", waitSeconds)
	var e *exitError
	if errors.As(err, &e) && t.legacy && e.status == resourceProblem {
		return out, fmt.Errorf("%w: %w", ErrBusy, err)
	}
	return out, err
}

// write runs lines that change rules.
func (t tools) write(ctx context.Context, c script) error {
	if len(c) == 0 {
		return nil
	}
	_, err := t.run(ctx, c)
	if err == nil {
		committed.Here()
	}
	return err
}

// exitError: iptables ended with an error status.
type exitError struct {
	command string
	status  int
	stderr  string
}

func (e *exitError) Error() string {
	return fmt.Sprintf("%s: exit status %d: %s", e.command, e.status, e.stderr)
}

// Refused reports whether a change has failed because the rules in the kernel do not fit it.
func Refused(err error) bool { return refused(err) }

// refused returns true if iptables has read the rules and refused them.
func refused(err error) bool {
	var e *exitError
	return errors.As(err, &e) && !errors.Is(err, ErrBusy)
}

// unreadable returns true if lib has failed because a chain is missing (OTHER_PROBLEM of
// xtables.h), or has a native nft rule (that, or VERSION_PROBLEM).
func (t tools) unreadable(err error) bool {
	e, ok := errors.AsType[*iptables.Error](err)
	return ok && (e.ExitStatus() == 1 || e.ExitStatus() == 3 && !t.legacy)
}

// execute runs a program and kills it if mknetd dies. Otherwise it could still wait for
// the lock, and write its rules after the next mknetd has cleaned up.
func execute(ctx context.Context, stdin, name string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	cmd.WaitDelay = 5 * time.Second // for pipes that stay open
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	var err error
	netns.Pinned(func() { err = cmd.Run() }) // the kernel sends the signal when the thread ends that started the program
	command := strings.Join(cmd.Args, " ")
	var exit *exec.ExitError
	switch {
	case err == nil:
		return stdout.String(), nil
	case ctx.Err() != nil:
		return "", fmt.Errorf("%s: %w", command, context.Cause(ctx))
	case errors.As(err, &exit) && exit.Exited():
		return "", &exitError{command, exit.ExitCode(), complaint(stderr.String())}
	}
	return "", fmt.Errorf("%s: %w", command, err)
}

// complaint joins and shortens a program's output. It leaves out warnings, because
// iptables-nft repeats one for each chain.
func complaint(output string) string {
	var kept strings.Builder
	for line := range strings.Lines(output) {
		if line = strings.TrimSpace(line); !strings.HasPrefix(line, "# Warning:") {
			kept.WriteString(line + "\n")
		}
	}
	return fmt.Sprintf("%.400s", quote.Joined(kept.String()))
}
