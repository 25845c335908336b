package machine

import (
	"errors"
	"io/fs"
	"os"

	"mknet/mk-agent/internal/mounts"
)

// ResumeCryptoTests undoes the kernel parameter cryptomgr.notests, so that the kernel tests each algorithm that it
// loads from now on. It does nothing if this process is not the machine's init.
func ResumeCryptoTests() error {
	if Role() != mounts.MachineInit {
		return nil
	}
	parameter, err := os.OpenFile("/sys/module/cryptomgr/parameters/notests", os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the kernel has no such tests built in
	}
	if err != nil {
		return err
	}
	_, err = parameter.WriteString("0")
	return errors.Join(err, parameter.Close())
}
