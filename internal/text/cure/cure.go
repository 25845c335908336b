// Package cure tells a user how to bring mknetd back on this kind of machine.
package cure

import (
	"errors"
	"os"
	"strconv"
	"strings"

	"mknet/internal/linux/capability"
	"mknet/spec/client"
)

// For says what to do after a call that mknetd has not answered.
func For(err error) string {
	silent, ok := errors.AsType[*client.UnreachableError](err)
	if ok && (silent.Reason == client.NotThere || silent.Reason == client.Refused) {
		return howToStart()
	}
	if HasSupervisor() {
		return "try again, or read its log: " + logCommand("")
	}
	return "try again, or read the output of mknetd serve"
}

// HasSupervisor reports whether systemd or Kubernetes runs mknet. A restart then needs no process ID.
func HasSupervisor() bool { return hasUnit() || inOwnPod() }

// inOwnPod tells mknet's pod from that of a CI job, by a directory that only its image has.
func inOwnPod() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" && exists("/iptables/nft") }

// howToStart says how the caller starts mknetd on this machine.
func howToStart() string {
	if missing := capability.MissingForDaemon(); missing != nil && os.Geteuid() == 0 {
		return "mknetd cannot work, because " + missing.What + ": " + missing.Cure
	}
	switch {
	case inOwnPod():
		return "see why it has ended: " + logCommand("")
	case hasUnit():
		return "start it: " + AsRoot("systemctl start mknetd")
	case inRootsShell():
		return "start it: " + inBackground("serve") + " " + inBackground("names")
	}
	return "start it: " + inBackground("serve") + " && " + inBackground("names")
}

// hasUnit is true if systemd runs (sd_booted(3)), and mknet is installed.
func hasUnit() bool {
	for _, dir := range []string{"/etc", "/run", "/usr/local/lib", "/usr/lib"} {
		if exists(dir + "/systemd/system/mknetd.service") {
			return exists("/run/systemd/system")
		}
	}
	return false
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

const kubectl = "kubectl -n kube-system "

// RestartDaemon returns the command that restarts mknetd, unless its configuration is wrong. flags are those of its
// last start, and lock is the file with its process ID.
func RestartDaemon(flags []string, lock string) string {
	check := Line(append([]string{program(), "config", "check"}, flags...))
	switch {
	case inOwnPod():
		return kubectl + "rollout restart daemonset mknet"
	case hasUnit():
		return AsRoot(check, "systemctl restart mknetd")
	}
	return AsRoot(check, stopHolder(lock)) + " && " + inBackground("serve", flags...)
}

// stopHolder returns the command that stops the holder of a lock file, and waits until the lock is free. It ignores
// the process ID in a free lock, because another process may have that ID by now.
func stopHolder(lock string) string {
	return Line([]string{"sh", "-c", `flock -n "$0" true || { kill "$(cat "$0")" && flock "$0" true; }`, lock})
}

// ReloadResolver returns the command that makes the resolver load its program and its configuration again. pid is
// that of the running one, or 0. Without systemd, the command starts a new process, because SIGHUP would run the
// program at the old path again.
func ReloadResolver(flags []string, pid int) string {
	switch {
	case inOwnPod():
		return kubectl + "rollout restart daemonset mknet-names"
	case hasUnit():
		return AsRoot("systemctl reload mknetd-names")
	case pid == 0:
		return inBackground("names", flags...)
	}
	if len(flags) == 0 {
		flags = ownFlags() // as inBackground does
	}
	check := Line(append([]string{program(), "names", "--check"}, flags...))
	return AsRoot(check, "kill "+strconv.Itoa(pid)) + " && " + inBackground("names", flags...)
}

// ReadLog says where mknetd's log is.
func ReadLog() string {
	if HasSupervisor() {
		return "see mknetd's log: " + logCommand("")
	}
	return "read the output of mknetd serve"
}

// ReadResolverLog says where the resolver's log is.
func ReadResolverLog() string {
	if HasSupervisor() {
		return "read its log: " + logCommand("-names")
	}
	return "read the output of mknetd names"
}

// logCommand prints the log of the unit or the pods whose name has this suffix.
func logCommand(suffix string) string {
	if inOwnPod() {
		return kubectl + "logs -l app=mknet" + suffix + " --prefix"
	}
	return AsRoot("journalctl -u mknetd" + suffix)
}

// Arrow stands between an error and its hint. It is part of the layout, so no wording changes it.
const Arrow = "\n  -> "

// Split separates the text of an error from its hints. The second result is empty if it has none.
func Split(text string) (problem, hint string) {
	problem, hint, _ = strings.Cut(text, Arrow)
	return problem, hint
}
