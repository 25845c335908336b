package cure

import (
	"cmp"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"

	"mknet/internal/text/quote"
)

var daemonFlags atomic.Pointer[[]string]

// SetDaemonFlags sets the flags by which this process finds mknetd. The steps that start mknetd repeat them.
func SetDaemonFlags(flags []string) { daemonFlags.Store(&flags) }

// inRootsShell reports whether the reader needs no sudo.
func inRootsShell() bool { return os.Geteuid() == 0 && os.Getenv("SUDO_UID") == "" }

// AsRoot joins commands with &&, and puts sudo before each if the reader needs it.
func AsRoot(commands ...string) string {
	if inRootsShell() {
		return strings.Join(commands, " && ")
	}
	return "sudo " + strings.Join(commands, " && sudo ")
}

// Command returns a command of mknetd that finds the same daemon as this process. node is its name in a cluster.
func Command(node string, args ...string) string {
	args = slices.Concat(args, ownFlags())
	if inOwnPod() {
		pod := kubectl + "get pod -l app=mknet -o name --field-selector spec.nodeName=" + quote.Word(node)
		return kubectl + "exec $(" + pod + ") -c mknetd -- mknetd " + Line(args)
	}
	return AsRoot(quote.Word(program()) + " " + Line(args))
}

// Edit returns the command that opens a file of root in the reader's editor.
func Edit(file string) string {
	if inRootsShell() {
		return cmp.Or(os.Getenv("EDITOR"), "vi") + " " + quote.Word(file)
	}
	return "sudoedit " + quote.Word(file)
}

func ownFlags() []string {
	if flags := daemonFlags.Load(); flags != nil {
		return *flags
	}
	return nil
}

// program returns the word that starts this program. sudo always gets a path, because it has a PATH of its own.
func program() string {
	const name = "mknetd"
	self, err := os.Executable()
	if err != nil {
		return name
	}
	if found, err := exec.LookPath(name); err == nil && inRootsShell() && isSameFile(found, self) {
		return name
	}
	return self
}

func isSameFile(one, other string) bool {
	a, errA := os.Stat(one)
	b, errB := os.Stat(other)
	return errA == nil && errB == nil && os.SameFile(a, b)
}

// Line quotes the words of a command for a shell.
func Line(words []string) string {
	var quoted []string
	for _, word := range words {
		quoted = append(quoted, quote.Word(word))
	}
	return strings.Join(quoted, " ")
}

// inBackground returns the line that starts serve or names without systemd. Without flags, it takes this process's.
func inBackground(command string, flags ...string) string {
	if len(flags) == 0 {
		flags = ownFlags()
	}
	words := slices.Concat([]string{program()}, strings.Fields(command), flags)
	if inRootsShell() {
		return Line(words) + " &"
	}
	return "sudo -b " + Line(words) // with &, sudo could not ask for a password
}

// StartResolver says how the caller starts the resolver on this machine.
func StartResolver() string {
	switch {
	case inOwnPod():
		return "start it: " + ReloadResolver(nil, 0)
	case hasUnit():
		return "start it: " + AsRoot("systemctl start mknetd-names")
	}
	return "start it: " + inBackground("names")
}

// RepeatAsRoot returns the command line of this process, behind sudo.
func RepeatAsRoot() string {
	return AsRoot(Line(slices.Concat([]string{program()}, os.Args[1:])))
}

// GetIPTables says what to do if iptables is not in PATH.
func GetIPTables() string {
	_, notInPath := exec.LookPath("iptables")
	_, notInstalled := exec.LookPath("/usr/sbin/iptables")
	if notInPath != nil && notInstalled == nil { // su without a dash keeps the user's PATH
		return `add its directory, and try again: export PATH="$PATH:/usr/sbin"`
	}
	for _, manager := range []struct{ name, command string }{
		{"apt-get", "apt-get update && " + AsRoot("apt-get install iptables")},
		{"dnf", "dnf install iptables-nft"},
		{"zypper", "zypper install iptables"},
		{"pacman", "pacman -S iptables"},
		{"apk", "apk add iptables"},
	} {
		if _, err := exec.LookPath(manager.name); err == nil {
			return "install it, and try again: " + AsRoot(manager.command)
		}
	}
	return "install the package iptables, and try again"
}
