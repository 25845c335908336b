package policy

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/allowlist"
)

// clockTick covers the step of file times, which is one tick of the kernel (10 ms at most).
const clockTick = 20 * time.Millisecond

var etcHosts = hostsCache{path: "/etc/hosts"}

// Hosts returns the host's /etc/hosts. The result is the same pointer until the file changes.
func Hosts() *allowlist.Hosts { return etcHosts.current() }

// hostsCache reads a hosts file once for each change.
type hostsCache struct {
	path string

	mu      sync.Mutex
	version fileVersion
	hosts   *allowlist.Hosts
}

// fileVersion changes if a file is written, replaced or mounted over. It is zero for a missing file.
type fileVersion struct {
	device, inode uint64
	size          int64
	changed       unix.Timespec
}

func (c *hostsCache) current() *allowlist.Hosts {
	c.mu.Lock()
	defer c.mu.Unlock()
	var st unix.Stat_t
	_ = unix.Stat(c.path, &st) // a host needs no such file
	now := fileVersion{st.Dev, st.Ino, st.Size, st.Ctim}
	if c.hosts != nil && now == c.version {
		return c.hosts
	}
	// A second write in the same tick would keep the version.
	time.Sleep(min(clockTick, clockTick-time.Since(time.Unix(st.Ctim.Unix()))))
	text, err := os.ReadFile(c.path)
	if err == nil || os.IsNotExist(err) { // after another error, the last version holds until the next call
		c.version = now
		c.hosts = allowlist.NewHosts(string(text))
	}
	return c.hosts
}
