// Package cure tells a user how to bring mknetd back on this kind of machine.
package cure

import (
	"errors"
	"os"
	"strings"

	"mknet/mknetd/internal/system/capability"
	"mknet/spec/client"
)

// For says what to do after a call that mknetd has not answered.
func For(err error) string {
	silent, ok := errors.AsType[*client.UnreachableError](err)
	if ok && (silent.Reason == client.NotThere || silent.Reason == client.Refused) {
		return howToStart()
	}
	if hasUnit() || inOwnPod() {
		return InPod("try again, or read its log: journalctl -u mknetd")
	}
	return "try again, or read the output of mknetd serve"
}

// inOwnPod tells mknet's pod from that of a CI job, by a directory that only its image has.
func inOwnPod() bool { return os.Getenv("KUBERNETES_SERVICE_HOST") != "" && exists("/iptables/nft") }

// howToStart says how the caller starts mknetd on this machine.
func howToStart() string {
	if missing := capability.MissingForDaemon(); missing != nil && os.Geteuid() == 0 {
		return "mknetd cannot work, because " + missing.What + ": " + missing.Cure
	}
	switch {
	case inOwnPod():
		return InPod("see why it has ended: journalctl -u mknetd")
	case hasUnit():
		return "start it: " + asRoot("systemctl start mknetd")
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

// The commands that InPod replaces.
const (
	RestartDaemon  = "systemctl restart mknetd"
	ReloadResolver = "systemctl reload mknetd-names, or send it SIGHUP"
)

// InPod replaces the commands of systemd, if mknetd runs as a pod.
func InPod(do string) string {
	if os.Getenv("KUBERNETES_SERVICE_HOST") == "" {
		return do
	}
	const logs = "kubectl -n kube-system logs -l app=mknet --prefix"
	const rollout = "kubectl -n kube-system rollout restart daemonset mknet"
	return strings.NewReplacer("journalctl -u mknetd", logs,
		"mknetd config check && "+RestartDaemon, rollout, RestartDaemon, rollout,
		ReloadResolver, rollout+"-names").Replace(do)
}
