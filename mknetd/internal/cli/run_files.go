package cli

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/run/caller"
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

// regularFiles leaves out pipes, which the next run does not read again. It replaces the path of a
// descriptor by that of its file.
func regularFiles(open opener, paths []string) (files []string) {
	for _, path := range paths {
		place, err := open(path, unix.O_PATH)
		if err != nil {
			continue // it has gone since it was read
		}
		info, err := place.Stat()
		if err == nil && caller.IsDescriptor(path) {
			path, err = os.Readlink(fmt.Sprint("/proc/self/fd/", place.Fd()))
		}
		place.Close()
		if err == nil && info.Mode().IsRegular() {
			files = append(files, path)
		}
	}
	return files
}
