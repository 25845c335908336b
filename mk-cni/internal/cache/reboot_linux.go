package cache

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// ForgetEarlierBoots removes the network's entries from before a reboot, because most
// runtimes send neither DEL nor GC for them. Call it before Begin.
//
// It reads the entries only once in each boot, and notes that in an extended attribute of
// the directory. On a file system without such attributes it leaves the entries to GC.
func (c *Cache) ForgetEarlierBoots(network, bootID string) error {
	dir, err := os.Open(c.dir.Path())
	if err != nil {
		return err
	}
	defer dir.Close()
	fd, key, noted := int(dir.Fd()), "user.mknet.boot."+network, make([]byte, 64)
	done := func() bool {
		n, err := unix.Fgetxattr(fd, key, noted)
		return errors.Is(err, unix.ENOTSUP) || err == nil && string(noted[:n]) == bootID
	}
	if done() {
		return nil
	}
	// Other ADDs wait here, so that none renews an entry between our reading and removing it.
	if err := unix.Flock(fd, unix.LOCK_EX); err != nil {
		return fmt.Errorf("lock %s: %w", dir.Name(), err)
	}
	if done() {
		return nil
	}
	entries, err := c.Entries(network)
	for _, e := range entries {
		if e.BootID != bootID {
			err = errors.Join(err, c.Remove(e.Attachment))
		}
	}
	return errors.Join(err, unix.Fsetxattr(fd, key, []byte(bootID), 0))
}
