package sandbox

import (
	"encoding/gob"
	"fmt"
	"os"
)

// awaitParent lets the parent work on the sandbox's own files, before the command can see them.
// It must precede each other message to the parent, whose decoder reads ahead.
func awaitParent(control *os.File, messages *gob.Decoder) error {
	if _, err := control.Write([]byte{0}); err != nil {
		return err
	}
	return messages.Decode(new(bool))
}

// whenMounted is the parent's side of awaitParent. It calls f, which may be nil, with the path of
// the sandbox's root directory.
func (e *Sandbox) whenMounted(f func(root string), messages *gob.Encoder) {
	if _, err := e.control.Read(make([]byte, 1)); err != nil {
		return // the first process has failed, and tells why
	}
	if f != nil {
		f(fmt.Sprintf("/proc/%d/root", e.init.Process.Pid))
	}
	_ = messages.Encode(true) // fails only if the first process has ended
}
