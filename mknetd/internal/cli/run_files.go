package cli

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"mknet/mknetd/internal/kernel/caller"
)

// givenSockets returns the absolute paths of --allow-socket.
func (f hostFlags) givenSockets(user account, ofDaemon string) (paths []string, _ error) {
	daemon, err := os.Stat(ofDaemon)
	if err != nil {
		return nil, err
	}
	for _, given := range f.sockets {
		path, err := filepath.Abs(strings.TrimPrefix(given, "unix://"))
		var info fs.FileInfo
		if err == nil {
			err = caller.As(&user.Credential, func() (err error) { info, err = os.Stat(path); return err })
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
