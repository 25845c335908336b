package child

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"mknet/internal/job/shutdown"
	"mknet/internal/text/quote"
	"mknet/internal/wakeup"
)

const (
	// maxSpoolBytes is over an hour of a real serial line.
	maxSpoolBytes = 64 << 20
	// The last words of a child show why it has failed.
	lastWordsBytes = 16 << 10
	lastWordsLines = 40
)

// console takes the output of one launcher. It never lets the launcher wait for a slow reader, because Firecracker
// and QEMU's virtio console would drop bytes, and the agent could not end.
type console struct {
	file *os.File  // for the launcher
	pipe *os.File  // our end of file; nil if file is the user's own
	to   io.Writer // nil keeps only the last words

	mu      sync.Mutex
	spool   bytes.Buffer
	filled  wakeup.Signal
	drained wakeup.Signal
	read    chan struct{} // closed when the launcher has closed file
	written chan struct{} // closed when the reader has all, or has gone
	stalled atomic.Bool   // the spool was full
}

// newConsole passes the output to stdout. If that is nil, only lastWords shows it.
func newConsole(stdout *os.File) (*console, error) {
	if stdout == nil {
		return newSpooledConsole(nil)
	}
	if info, err := stdout.Stat(); err != nil || info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0 {
		return &console{file: stdout}, nil
	}
	return newSpooledConsole(stdout)
}

// newSpooledConsole is like newConsole, but always puts a pipe and the spool before the reader.
func newSpooledConsole(to io.Writer) (_ *console, err error) {
	c := &console{
		to:      to,
		filled:  wakeup.NewSignal(),
		drained: wakeup.NewSignal(),
		read:    make(chan struct{}),
		written: make(chan struct{}),
	}
	c.pipe, c.file, err = os.Pipe()
	if err != nil {
		return nil, err
	}
	go c.fill()
	go c.drain()
	return c, nil
}

// started leaves the pipe to the launcher.
func (c *console) started() {
	if c.pipe != nil {
		c.file.Close()
	}
}

func (c *console) fill() {
	defer close(c.read)
	defer c.pipe.Close()
	buf := make([]byte, 16<<10)
	for {
		n, err := c.pipe.Read(buf)
		if err != nil {
			return
		}
		for c.add(buf[:n]) > maxSpoolBytes {
			n = 0
			c.stalled.Store(true)
			<-c.drained
		}
	}
}

// add returns the size of the spool.
func (c *console) add(text []byte) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.spool.Write(text)
	if c.to == nil {
		c.spool.Next(max(0, c.spool.Len()-lastWordsBytes))
	}
	c.filled.Send()
	return c.spool.Len()
}

func (c *console) drain() {
	defer close(c.written)
	if c.to == nil {
		<-c.read
		return
	}
	buf := make([]byte, 64<<10)
	var failed error
	for last := false; ; {
		c.mu.Lock()
		n, _ := c.spool.Read(buf) // it fails only if it is empty
		c.mu.Unlock()
		c.drained.Send()
		switch {
		case n > 0 && failed == nil:
			_, failed = c.to.Write(buf[:n])
		case n > 0:
			c.pipe.Close() // the launcher finds that the reader has gone
		case last:
			return
		default:
			last = c.awaitMore()
		}
	}
}

// awaitMore reports whether the spool has its last bytes.
func (c *console) awaitMore() (last bool) {
	select {
	case <-c.filled:
		return false
	case <-c.read:
		return true
	}
}

var errConsoleStalled = errors.New("the reader of the console was more than 64 MiB behind, so output may be lost\n" +
	"  -> use --exec, which waits for a slow reader")

var errConsoleCut = errors.New("a signal has ended the wait for the console's reader")

// finish waits until the reader has all output of a launcher that has ended, or until ctx ends.
func (c *console) finish(ctx context.Context) error {
	if c.pipe == nil {
		return nil
	}
	select {
	case <-c.written:
	case <-ctx.Done():
		select {
		case <-c.written:
		case <-time.After(shutdown.ReaderPatience):
			return errConsoleCut
		}
	}
	if c.stalled.Load() {
		return errConsoleStalled
	}
	return nil
}

// lastWords returns the end of an output that the user has not seen, for a message.
func (c *console) lastWords() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	lines := strings.FieldsFunc(c.spool.String(), func(r rune) bool { return r == '\n' || r == '\r' })
	if c.to != nil || len(lines) == 0 {
		return ""
	}
	first := max(0, len(lines)-lastWordsLines)
	shown := lines[first:]
	if cause := slices.IndexFunc(lines[:first], isPanic); cause >= 0 { // its call trace can have any length
		shown = append([]string{lines[cause], "..."}, shown...)
	}
	text := "\nThe launcher's last output:"
	for _, line := range shown {
		text += "\n  | " + quote.Line(line)
	}
	return text
}

// isPanic finds the line in which Linux names the cause of a panic (kernel/panic.c).
func isPanic(line string) bool { return strings.Contains(line, "Kernel panic - not syncing") }
