package sandbox

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/plan"
)

// Withholds returns the socket or the writable place at a path of the host, if only strict mode keeps it from the
// command. The result becomes advice, so it is empty for a path that would lead around the policy.
func (c Command) Withholds(given string) (path string, isSocket bool) {
	path = fspath.Nearest(fspath.Resolved(given))
	info, err := os.Stat(path)
	if c.Strict == nil || !filepath.IsAbs(path) || err != nil || !c.mayWrite(path) || c.isSensitive(path) {
		return "", false
	}
	isSocket = info.Mode().Type() == os.ModeSocket
	if isSocket && !slices.Contains(c.resolvedSockets(), path) && !c.leadsOutside(path) {
		return path, true
	}
	home := fspath.Resolved(c.Env.Get("HOME"))
	temporary := slices.Concat(devices, []string{"/tmp", "/proc", "/dev/shm", "/dev/pts", home})
	isTemporary := fspath.WithinAny(path, temporary) && !plan.IsFolder(home, path)
	if isTemporary || c.Strict.CanWrite(path) || isSocket {
		return "", false
	}
	return path, false
}

// HiddenDataAt returns the repository, folder or file to show, if a path lies in users' data that the command was not
// given.
func (c Command) HiddenDataAt(path string) string {
	path = fspath.Nearest(fspath.Resolved(path))
	data := c.Strict.dataAt(path)
	ways := []string{c.Strict.WorkingDir, fspath.Resolved(c.Env.Get("HOME"))}
	if data == "" || fspath.HoldsAny(path, ways) || fspath.WithinAny(path, c.Strict.HiddenPaths()) {
		return ""
	}
	if trees := gitguard.TreesAround(c.Env.Get("HOME"), path); len(trees) > 0 && fspath.Within(trees[0], data) {
		return trees[0]
	}
	return path
}

// isSensitive reports whether a writable path would show a hidden file, or let the command plant a program.
func (c Command) isSensitive(path string) bool {
	closed := slices.Concat(c.Strict.HiddenPaths(), c.Strict.Revealed, []string{"/etc", "/var/spool"})
	for _, dir := range append(filepath.SplitList(c.Env.Get("PATH")), c.Env.Get("XDG_CONFIG_HOME")) {
		if filepath.IsAbs(dir) {
			closed = append(closed, fspath.Resolved(dir))
		}
	}
	homes := []string{fspath.Resolved(c.Env.Get("HOME")), fmt.Sprint("/run/user/", c.User.Uid)}
	isInGit := strings.Contains(path, ".git/")
	return isInGit || fspath.WithinAny(path, closed) || fspath.HoldsAny(path, slices.Concat(closed, homes))
}

// leadsOutside reports whether the service behind a socket is known to start programs, or to use the host's network.
func (c Command) leadsOutside(socket string) bool {
	v := viewOf(c)
	isBypass := slices.ContainsFunc(bypasses, func(b bypass) bool {
		return slices.Contains(b.sockets([]string{socket}, c.Env), socket)
	})
	return isBypass || v.hides(socket) || slices.Contains(v.masked, socket)
}

// HiddenSocketOf returns the socket that a program such as tmux would have used, if that is hidden.
func (c Command) HiddenSocketOf(program string) string {
	i := slices.IndexFunc(bypasses, func(b bypass) bool { return slices.Contains(strings.Fields(b.clients), program) })
	if i < 0 {
		return ""
	}
	table, _ := os.Open("/proc/self/net/unix") // a missing table has no sockets
	defer table.Close()
	for _, path := range bypasses[i].sockets(socketTable{table}.listeners(), c.Env) {
		if c.mayWrite(path) && !slices.Contains(c.resolvedSockets(), fspath.Resolved(path)) {
			return path
		}
	}
	return ""
}
