// Package etc keeps the files that a child needs for names: resolv.conf and /etc/hosts. They
// follow the child's root, also if that is read-only or replaced by switch_root.
package etc

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"mknet/mk-agent/internal/link"
	"mknet/mk-agent/internal/mounts"
	"mknet/mk-agent/internal/rootfs"
	"mknet/spec/endpoint"
)

const hostsPath = "/etc/hosts"

// Files keeps the files. Its methods may be used by several goroutines.
type Files struct {
	resolvConf string // empty: leave it alone
	log        *slog.Logger

	mu       sync.Mutex
	boots    bool // the agent is part of the boot, so it may mount
	switched bool // another process has switched the root
	dns      endpoint.DNS
	failed   bool     // the last write of resolv.conf
	covers   []string // our mount points on a read-only root
}

// New returns the Files of a child. It leaves the resolver alone if resolvConf is empty. boots is
// true for PID 1, and for the agent that PID 1 leaves beside another init.
func New(resolvConf string, boots bool, log *slog.Logger) *Files {
	f := &Files{resolvConf: resolvConf, boots: boots, log: log}
	if boots {
		f.ensureHostsLocked()
	}
	return f
}

// SetDNS writes resolv.conf. A failure is only logged: the child gets DNS servers unasked, so a
// read-only /etc must not cost it the network.
func (f *Files) SetDNS(dns endpoint.DNS) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dns = dns
	f.failed = false
	f.writeResolvConfLocked()
}

// Refresh follows a change of the mounts. It reports whether another process has ever switched the
// root. A resolv.conf that a program of the child has edited stays as it is.
func (f *Files) Refresh() (switched bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	newRoot, err := rootfs.Follow()
	if err != nil {
		f.log.Debug("the new root is out of reach", "err", err)
	}
	if newRoot {
		f.log.Info("moved to the new root")
		f.switched = true
		f.failed = false
		f.covers = nil
	}
	uncovered := f.uncoverLocked()
	if uncovered && f.boots {
		f.ensureHostsLocked()
	}
	_, err = os.Stat(f.resolvConf)
	if newRoot || uncovered || f.failed || errors.Is(err, fs.ErrNotExist) {
		f.writeResolvConfLocked()
	}
	return f.switched
}

func (f *Files) writeResolvConfLocked() {
	if f.resolvConf == "" {
		return
	}
	changed, err := link.EnsureResolvConf(f.resolvConf, f.dns)
	if err != nil && (f.boots || f.switched) {
		changed = true
		err = f.coverLocked(f.resolvConf, link.ResolvConf(f.dns), err)
	}
	if err == nil && changed {
		f.log.Info("DNS servers configured", "path", f.resolvConf, "servers", f.dns.Nameservers)
	}
	if err != nil && !f.failed {
		f.log.Warn("the DNS servers were not written: give --resolv-conf a writable path, or none",
			"servers", f.dns.Nameservers, "err", err)
	}
	f.failed = err != nil
}

// ensureHostsLocked writes /etc/hosts if there is none. Docker's images have an empty one.
func (f *Files) ensureHostsLocked() {
	if info, err := os.Stat(hostsPath); err == nil && info.Size() > 0 {
		return
	}
	text := []byte("# written by mk-agent\n127.0.0.1 localhost\n::1 localhost\n")
	if name, err := os.Hostname(); err == nil && name != "localhost" {
		text = fmt.Appendf(text, "127.0.1.1 %s\n", name)
	}
	_ = os.Remove(hostsPath) // it may be a dangling link
	err := os.WriteFile(hostsPath, text, 0o644)
	if err != nil {
		err = f.coverLocked(hostsPath, text, err)
	}
	if err != nil {
		f.log.Warn("the child has no name localhost", "err", err)
	}
}

// coverLocked mounts text at path, if a write has failed with writeErr in a read-only directory. The host's files
// count as one, because their server refuses the child's root.
func (f *Files) coverLocked(path string, text []byte, writeErr error) error {
	// The mounts of a failed attempt wake Refresh, so do not try again from there.
	readOnly := mounts.ReadOnly(filepath.Dir(path)) || errors.Is(writeErr, fs.ErrPermission)
	if f.failed || !readOnly {
		return writeErr
	}
	mountPoint, err := mounts.Cover(path, text)
	if err != nil {
		return fmt.Errorf("%w; %w", writeErr, err)
	}
	if mounts.ReadOnly("/") {
		f.covers = append(f.covers, mountPoint)
	}
	return nil
}

// uncoverLocked removes our mounts if init has made the root writable, as most do early in the
// boot. They would keep /etc read-only.
func (f *Files) uncoverLocked() bool {
	if len(f.covers) == 0 || mounts.ReadOnly("/") {
		return false
	}
	for _, mountPoint := range slices.Backward(f.covers) {
		if err := mounts.Uncover(mountPoint, []string{f.resolvConf, hostsPath}); err != nil {
			f.log.Warn("a part of /etc may stay read-only", "err", err)
		}
	}
	f.covers = nil
	return true
}
