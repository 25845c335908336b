package mounts

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

var unescapeMount = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// WriteBack writes the cached data of each disk and shared directory. It returns an error if data was lost since the
// mount, and no program has learned that from syncfs(2). sync(2) reports nothing, and neither does munmap(2).
func WriteBack() error {
	table, _ := os.ReadFile("/proc/self/mounts") // the agent also works without /proc
	for line := range strings.Lines(string(table)) {
		fields := strings.Split(line, " ")
		source := fields[0]
		kind := fields[2]
		isDisk := strings.HasPrefix(source, "/dev/") && !strings.HasPrefix(kind, "fuse") // a FUSE server has ended by now
		if !isDisk && !slices.Contains([]string{"virtiofs", "9p"}, kind) {
			continue
		}
		path := unescapeMount.Replace(fields[1])
		if err := syncFileSystem(path); err != nil {
			return fmt.Errorf("some data that was written to %q is lost: %w", path, err)
		}
	}
	return nil
}

func syncFileSystem(path string) error {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil || !slices.Contains([]uint32{unix.S_IFDIR, unix.S_IFREG}, st.Mode&unix.S_IFMT) {
		return nil //nolint:nilerr // another mount covers it
	}
	fd, err := unix.Open(path, unix.O_CLOEXEC, 0)
	if err == nil {
		defer unix.Close(fd)
		err = unix.Syncfs(fd)
	}
	if errors.Is(err, os.ErrPermission) || errors.Is(err, os.ErrNotExist) { // the file server cannot open it
		return nil
	}
	return err
}
