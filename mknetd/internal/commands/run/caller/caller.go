// Package caller stands for the user who has typed a command of mknetd that needs root.
//
// If an ordinary user types it, that process starts it again through sudo, and stays in front
// (sudo.go). sudo drops variables and descriptors, and logs its arguments. So root's process
// fetches all three from the user's process, over a socket that only serves root
// (handover.go). The user's process also opens the user's files (open.go).
package caller

import (
	"encoding/gob"
	"os"
	"syscall"

	"mknet/internal/job/workload"
	"mknet/internal/sandbox"
)

// Caller has what the command inherits.
type Caller struct {
	Args  []string
	Env   workload.Environment
	Files map[int]*os.File // descriptors above 2, by the caller's numbers

	// Program is the path by which the user has started mknetd, with its symbolic links.
	Program string

	// These are nil if root has started this process, or the user has typed sudo.
	User         *syscall.Credential
	Surroundings *sandbox.Surroundings
	opener       *remoteOpener
	replies      *gob.Encoder
}

// Self returns this process as a caller.
func Self(args []string) (*Caller, error) {
	files, err := sandbox.Inherited()
	return &Caller{
		Args:    args,
		Env:     os.Environ(),
		Files:   files,
		Program: typedProgram(),
	}, err
}

// Finish tells the user's process the exit status, because sudo is not always its child.
func (c *Caller) Finish(status int) {
	if c.replies != nil {
		_ = c.replies.Encode(status) // fails only if it has ended
	}
}
