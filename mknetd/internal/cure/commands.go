package cure

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"

	"mknet/mknetd/internal/quote"
)

var daemonFlags atomic.Pointer[[]string]

// SetDaemonFlags sets the flags by which this process finds mknetd. The steps that start mknetd repeat them.
func SetDaemonFlags(flags []string) { daemonFlags.Store(&flags) }

// inRootsShell reports whether the reader needs no sudo.
func inRootsShell() bool { return os.Geteuid() == 0 && os.Getenv("SUDO_UID") == "" }

// asRoot puts sudo before a command if the reader needs it.
func asRoot(command string) string {
	if inRootsShell() {
		return command
	}
	return "sudo " + command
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

func shellLine(words []string) string {
	var quoted []string
	for _, word := range words {
		quoted = append(quoted, quote.Word(word))
	}
	return strings.Join(quoted, " ")
}

// inBackground returns the line that starts serve or names without systemd.
func inBackground(command string) string {
	words := []string{program(), command}
	if flags := daemonFlags.Load(); flags != nil {
		words = append(words, *flags...)
	}
	if inRootsShell() {
		return shellLine(words) + " &"
	}
	return "sudo -b " + shellLine(words) // with &, sudo could not ask for a password
}

// StartResolver says how the caller starts the resolver on this machine.
func StartResolver() string {
	switch {
	case inOwnPod():
		return "start it: " + InPod(ReloadResolver)
	case hasUnit():
		return "start it: " + asRoot("systemctl start mknetd-names")
	}
	return "start it: " + inBackground("names")
}

// RepeatAsRoot returns the command line of this process, behind sudo.
func RepeatAsRoot() string {
	return asRoot(shellLine(slices.Concat([]string{program()}, os.Args[1:])))
}

// GetIPTables says what to do if iptables is not in PATH.
func GetIPTables() string {
	_, notInPath := exec.LookPath("iptables")
	_, notInstalled := exec.LookPath("/usr/sbin/iptables")
	if notInPath != nil && notInstalled == nil { // su without a dash keeps the user's PATH
		return `add its directory, and try again: export PATH="$PATH:/usr/sbin"`
	}
	for _, manager := range []struct{ name, command string }{
		{"apt-get", "apt-get update && " + asRoot("apt-get install iptables")},
		{"dnf", "dnf install iptables-nft"},
		{"zypper", "zypper install iptables"},
		{"pacman", "pacman -S iptables"},
		{"apk", "apk add iptables"},
	} {
		if _, err := exec.LookPath(manager.name); err == nil {
			return "install it, and try again: " + asRoot(manager.command)
		}
	}
	return "install the package iptables, and try again"
}
