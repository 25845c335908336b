package doctor

import (
	"errors"
	"os"

	"mknet/spec/client"
)

// CureFor says what to do after a call that mknetd has not answered.
func CureFor(err error) string {
	silent, ok := errors.AsType[*client.UnreachableError](err)
	if ok && (silent.Reason == client.NotThere || silent.Reason == client.Refused) {
		return howToStart()
	}
	if hasUnit() || inOwnPod() {
		return adviceForPod("try again, or read its log: journalctl -u mknetd")
	}
	return "try again, or read the output of mknetd serve"
}

// inOwnPod tells mknet's pod from that of a CI job, by a directory that only its image has.
func inOwnPod() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" && exists("/iptables/nft") }

// howToStart says how the caller starts mknetd on this machine.
func howToStart() string {
	if missing := missingCapabilities(); missing != nil && os.Geteuid() == 0 {
		return "mknetd cannot work, because " + missing.What + ": " + missing.Cure
	}
	rootsShell := os.Geteuid() == 0 && os.Getenv("SUDO_UID") == ""
	switch {
	case inOwnPod():
		return adviceForPod("see why it has ended: journalctl -u mknetd")
	case hasUnit() && rootsShell:
		return "start it: systemctl start mknetd"
	case hasUnit():
		return "start it: sudo systemctl start mknetd"
	case rootsShell:
		return "start it: mknetd serve & mknetd names &"
	}
	return "start it: sudo -b mknetd serve && sudo -b mknetd names" // with &, sudo could not ask for a password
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
