// Package procsys reads and writes sysctls. A path is relative to /proc/sys, such as "net/ipv4/ip_forward".
// Those below "net" belong to the network namespace of the calling thread.
package procsys

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"mknet/internal/linux/rawio"
)

const root = "/proc/sys/"

// Read returns a value without its newline.
func Read(path string) (string, error) {
	text, err := os.ReadFile(root + path)
	return strings.TrimSpace(string(text)), err
}

// ReadInt returns a value that is one number.
func ReadInt(path string) (int, error) {
	text, err := Read(path)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(text)
}

// Write sets a value. If the kernel lacks the sysctl, the error is fs.ErrNotExist.
func Write(path, value string) error {
	// os.WriteFile would try to create a missing file, and proc then returns EACCES.
	f, err := os.OpenFile(root+path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(value)
	return errors.Join(err, f.Close())
}

// Ensure writes a value if the sysctl has another one. A missing sysctl is no error.
func Ensure(path, value string) (differed bool, err error) {
	have, err := Read(path)
	differed = err == nil && have != value
	if differed {
		err = Write(path, value)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return differed, err
}

// Gauge reads one number often, with one system call each time.
type Gauge struct {
	Path string
	file *os.File
}

// Read opens the file if necessary, because it may appear only with its module.
func (g *Gauge) Read() (int, error) {
	if g.file == nil {
		file, err := os.Open(root + g.Path)
		if err != nil {
			return 0, err
		}
		g.file = file
	}
	var text [32]byte
	n, err := rawio.ReadStart(int(g.file.Fd()), text[:])
	if err != nil {
		g.Close()
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text[:n])))
}

// Close closes the file.
func (g *Gauge) Close() {
	if g.file != nil {
		_ = g.file.Close()
		g.file = nil
	}
}
