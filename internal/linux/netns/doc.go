// Package netns opens, identifies, enters and makes network namespaces. In mknetd only
// this package calls setns, unshare and LockOSThread.
//
// Boot ID and SO_NETNS_COOKIE identify a namespace, because the kernel reuses paths,
// PIDs and inodes. The package refuses to open the host's own namespace.
package netns

import "errors"

var (
	// ErrHostNamespace: the path or file is the namespace of mknetd itself. Endpoints
	// are never made there.
	ErrHostNamespace = errors.New("is the host's own network namespace")
	// ErrNotNamespace: the path is a file, a folder or a namespace of another kind. For
	// DEL this means that the namespace is gone.
	ErrNotNamespace = errors.New("is not a network namespace")
	// ErrGone: no mount and no process has the namespace.
	ErrGone = errors.New("network namespace is gone")
)
