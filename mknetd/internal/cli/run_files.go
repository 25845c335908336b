package cli

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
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
