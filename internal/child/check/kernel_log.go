package check

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// maxKernelLines limits the lines of one call of news. Some kernels log each message of vsock.
	maxKernelLines = 200
	// maxKernelReads ends the reading of a log that grows faster than we read.
	maxKernelReads = 1 << 18
)

// kernelLog reads the host's log, in the format of Documentation/ABI/testing/dev-kmsg.
type kernelLog struct {
	fd  int
	err error // of the open, until news has told it
}

func openKernelLog(path string) *kernelLog {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		return &kernelLog{fd: -1, err: fmt.Errorf("the log is missing: open %s: %w", path, err)}
	}
	return &kernelLog{fd: fd}
}

// news returns the last lines that the kernel has logged since the previous call, or since its boot.
func (k *kernelLog) news() string {
	if err := k.err; err != nil {
		k.err = nil
		return err.Error()
	}
	var lines []string
	buf := make([]byte, 8<<10)
	for range maxKernelReads {
		n, err := unix.Read(k.fd, buf)
		if errors.Is(err, unix.EPIPE) { // the kernel has overwritten unread lines
			continue
		}
		if n <= 0 {
			break
		}
		lines = append(lines, formatRecord(string(buf[:n])))
	}
	if extra := len(lines) - maxKernelLines; extra > 0 {
		lines = append([]string{fmt.Sprintf("(%d earlier lines are left out)", extra)}, lines[extra:]...)
	}
	return strings.Join(lines, "\n")
}

// formatRecord turns "LEVEL,NUMBER,MICROSECONDS,FLAGS;TEXT" into a line of dmesg.
func formatRecord(record string) string {
	line, _, _ := strings.Cut(record, "\n") // more lines have only properties of a device
	head, text, _ := strings.Cut(line, ";")
	fields := strings.Split(head, ",")
	if len(fields) < 3 {
		return line
	}
	microseconds, _ := strconv.ParseFloat(fields[2], 64) // the text matters even without its time
	return fmt.Sprintf("[%.6f] %s", microseconds/1e6, text)
}

func (k *kernelLog) close() {
	if k.fd >= 0 {
		_ = unix.Close(k.fd) // it was only read
	}
}
