package subcmd

import (
	"errors"
	"fmt"

	specapi "mknet/spec/api"
	"mknet/spec/client"
)

// Exit statuses of all commands but run and child run.
const (
	ExitOK          = 0
	ExitDiffers     = 1 // a check has found a problem, or the work has failed
	ExitUsage       = 2 // wrong arguments or configuration
	ExitUnreachable = 3 // mknetd does not answer
	ExitRefused     = 4 // mknetd answered with an error, or another mknetd uses the records
)

// ExitError sets the exit status.
type ExitError struct {
	Status int
	Err    error // nil if nothing is left to print
}

// Exit returns an *ExitError.
func Exit(status int, err error) error { return &ExitError{Status: status, Err: err} }

func (e *ExitError) Error() string { return fmt.Sprint(e.Err) }
func (e *ExitError) Unwrap() error { return e.Err }

// Status converts an error into an exit status.
func Status(err error) int {
	var (
		exit    *ExitError
		refused *specapi.Error
		bad     *client.ReplyError
	)
	switch {
	case errors.As(err, &exit):
		return exit.Status
	case errors.As(err, &refused), errors.As(err, &bad):
		return ExitRefused
	case errors.Is(err, client.ErrUnreachable):
		return ExitUnreachable
	}
	return ExitUsage // errors of cobra, or a wrong configuration
}
