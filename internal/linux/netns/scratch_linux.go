package netns

import (
	"os"

	"golang.org/x/sys/unix"
)

// Scratch runs f in a new network namespace, which goes away afterwards with everything in
// it. The rules of [Namespace.Do] hold for f.
func Scratch(f func() error) error {
	return apart(func() error { return os.NewSyscallError("unshare", unix.Unshare(unix.CLONE_NEWNET)) }, f)
}

// ProbeCookies returns an error if the kernel cannot identify a namespace.
func ProbeCookies() error {
	_, err := cookie()
	return err
}
