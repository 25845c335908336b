package cli

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/caller"
)

// givenSockets returns the absolute paths of --allow-socket.
func (f hostFlags) givenSockets(open opener, ofDaemon string) (paths []string, _ error) {
	daemon, err := os.Stat(ofDaemon)
	if err != nil {
		return nil, err
	}
	for _, given := range f.sockets {
		path, err := filepath.Abs(strings.TrimPrefix(given, "unix://"))
		var info fs.FileInfo
		if err == nil {
			info, err = open.stat(path)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("--allow-socket: %s", visible(err.Error()))
		case info.Mode().Type() != fs.ModeSocket:
			return nil, fmt.Errorf("--allow-socket %q: is not a socket", given)
		case os.SameFile(info, daemon):
			return nil, fmt.Errorf("--allow-socket %q: is mknetd's, so the command could change its own policy", given)
		}
		paths = append(paths, path)
	}
	return paths, nil
}

func (open opener) stat(path string) (fs.FileInfo, error) {
	place, err := open(path, unix.O_PATH)
	if err != nil {
		return nil, err
	}
	defer place.Close()
	return place.Stat()
}

// regularFiles leaves out pipes and descriptors, which the next run does not read again.
func regularFiles(open opener, paths []string) []string {
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool {
		info, err := open.stat(path)
		return err != nil || !info.Mode().IsRegular() || caller.IsDescriptor(path)
	})
}
