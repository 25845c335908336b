package rawio

import (
	"io"
	"syscall"

	"golang.org/x/sys/unix"
)

// File reads and writes a pipe, terminal or socket with raw calls. The deadlines and the Close of the wrapped value
// still apply. One goroutine may read while another one writes.
type File struct {
	plain   io.ReadWriter
	raw     syscall.RawConn // nil: use plain
	in, out Call
}

// Wrap returns a File for rw. Unless rw has a non-blocking descriptor, the File uses the methods of rw. Do not wrap
// an inherited standard stream, because another process can make it blocking later.
func Wrap(rw io.ReadWriter) *File {
	f := &File{plain: rw, raw: nonBlocking(rw)}
	f.in.Init(Fair(Read, unix.Read))
	f.out.Init(Write)
	return f
}

// nonBlocking returns the descriptor of rw if it is non-blocking, or else nil.
func nonBlocking(rw io.ReadWriter) syscall.RawConn {
	conn, ok := rw.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil
	}
	var flags int
	controlErr := raw.Control(func(fd uintptr) { flags, err = unix.FcntlInt(fd, unix.F_GETFL, 0) })
	if controlErr != nil || err != nil || flags&unix.O_NONBLOCK == 0 {
		return nil
	}
	return raw
}

// Read is part of io.Reader.
func (f *File) Read(b []byte) (int, error) {
	if f.raw == nil || len(b) == 0 {
		return f.plain.Read(b)
	}
	n, err := f.in.Run(f.raw.Read, b, true)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

// Write is part of io.Writer.
func (f *File) Write(b []byte) (written int, _ error) {
	if f.raw == nil || len(b) == 0 {
		return f.plain.Write(b)
	}
	for written < len(b) {
		n, err := f.out.Run(f.raw.Write, b[written:], true)
		if err != nil {
			return written, err
		}
		if n == 0 {
			return written, io.ErrShortWrite
		}
		written += n
	}
	return written, nil
}
