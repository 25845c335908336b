package child

import (
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// The console of Multikernel Linux (drivers/tty/mktty.c).
const (
	mkttyDevice    = "/dev/mktty"
	mkttyRingBytes = 16 << 10
	// onlyErrors lowers the console's level once the kernel has booted. The kernel warns of each send to a full
	// message ring (kernel/multikernel/ipi.c), and the console would send that warning to the same ring.
	onlyErrors = "sysctl.kernel.printk=4"
)

// kerfConsole reads the console of an instance. The driver gives output only to the newest reader of an instance,
// and drops it if there is none. So `kerf console` takes the output from us while it is attached.
type kerfConsole struct {
	spool   *console
	device  *os.File
	missing error // why device is nil; the child boots anyway
}

// newKerfConsole starts to read. Call it before the boot, and call stop and spool.finish after it.
func newKerfConsole(id int, to io.Writer) (*kerfConsole, error) {
	spool, err := newSpooledConsole(to)
	if err != nil {
		return nil, err
	}
	c := &kerfConsole{spool: spool}
	c.device, c.missing = openMktty(id)
	if c.missing != nil {
		spool.file.Close()
	} else {
		go c.copy()
	}
	return c, nil
}

// openMktty selects the instance before Go's poller sees the file. Until then the driver gives epoll no wait queue
// (mktty_host_poll), so a reader from os.OpenFile would never wake.
func openMktty(id int) (*os.File, error) {
	fd, err := unix.Open(mkttyDevice, unix.O_RDWR|unix.O_NONBLOCK|unix.O_NOCTTY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w (it needs the kernel's driver mktty)", mkttyDevice, err)
	}
	if _, err := unix.Write(fd, fmt.Appendln(nil, id)); err != nil {
		_ = unix.Close(fd) // it has no data
		return nil, fmt.Errorf("select the instance %d on %s: %w", id, mkttyDevice, err)
	}
	return os.NewFile(uintptr(fd), mkttyDevice), nil
}

func (c *kerfConsole) copy() {
	defer c.spool.file.Close()
	defer c.device.Close()
	out := &tokenFilter{to: c.spool.file}
	// Both fail if the user's reader has gone. The copy also ends at the deadline of stop.
	_, _ = io.Copy(out, c.device)
	_, _ = out.Write(c.readRest())
}

// readRest returns the unread output of the driver, also after the deadline.
func (c *kerfConsole) readRest() []byte {
	raw, err := c.device.SyscallConn()
	if err != nil {
		return nil
	}
	rest := make([]byte, mkttyRingBytes)
	var n int
	_ = raw.Control(func(fd uintptr) { n, _ = unix.Read(int(fd), rest) }) // EAGAIN: there is none
	return rest[:max(0, n)]
}

// stop ends the copy. The device reports no end of file when the instance halts.
func (c *kerfConsole) stop() {
	if c.device != nil {
		_ = c.device.SetReadDeadline(time.Now()) // the copy may have ended
	}
}
