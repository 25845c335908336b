package transport

import (
	"os"
	"strings"
	"sync"
)

// NewNamespacesHideVsock reports whether this process has the host's vsock, and each new network namespace gets a
// private one. systemd 263 sets that on Linux 7.0 and newer. Only the first call reads /proc/sys, so a process that
// gives up its files calls it before.
var NewNamespacesHideVsock = sync.OnceValue(func() bool { return hidesVsock("/proc/sys/net/vsock") })

func hidesVsock(sysctls string) bool {
	mode := func(name string) string {
		text, _ := os.ReadFile(sysctls + "/" + name) // an older kernel has no modes
		return strings.TrimSpace(string(text))
	}
	return mode("ns_mode") == "global" && mode("child_ns_mode") == "local"
}
