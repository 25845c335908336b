package doctor

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"mknet/internal/delqueue"
	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
)

// defaultCacheDir is the default of mk-cni's key cacheDir.
const defaultCacheDir = "/var/lib/cni/multikernel"

// checkDisks finds paths that cannot be written. A running mknetd reports its own, and
// checkCNI the cache of each network.
func checkDisks(_ context.Context, n *Input) []Finding {
	found := unwritable(delqueue.DefaultDir, "containers cannot be deleted while mknetd is away")
	if n.daemonErr == nil {
		n.noteCauses("store-unwritable")
		return found
	}
	if fi, err := os.Lstat(n.Config.Socket); err == nil && fi.Mode().Type() != fs.ModeSocket {
		found = append(found, finding("not-a-socket",
			"mknetd does not start: "+n.Config.Socket+" is not a socket",
			"correct the key socket, or remove it: "+cure.AsRoot("rm -d "+quote.Word(n.Config.Socket))))
	}
	return append(found, unwritable(n.Config.StateDir, "mknetd does not start")...)
}

// unwritable reports a directory that takes no new file. It writes none.
func unwritable(dir, effect string) []Finding {
	var disk unix.Statfs_t
	err := unix.Statfs(dir, &disk)
	switch {
	case errors.Is(err, fs.ErrNotExist): // its user makes it
		return nil
	case err != nil:
	case disk.Flags&unix.ST_RDONLY != 0:
		err = unix.EROFS
	case disk.Blocks > 0 && disk.Bfree == 0, disk.Files > 0 && disk.Ffree == 0: // a total of 0 means no limit
		err = unix.ENOSPC
	default:
		return nil
	}
	return oneFor("unwritable", fmt.Sprintf("%s: %s: %v", effect, dir, err), makeRoom(dir))
}
