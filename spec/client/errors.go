package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
)

// ErrUnreachable matches every *UnreachableError.
var ErrUnreachable = errors.New("mknetd is unreachable")

// Reason says why no answer came.
type Reason string

// The reasons.
const (
	NotThere Reason = "not there" // the socket or the host does not exist
	Refused  Reason = "refused"   // no program listens
	TimedOut Reason = "timed out" // the context's deadline passed before the whole answer
	Broken   Reason = "broken"    // the connection ended before the whole answer
)

// UnreachableError says that mknetd did not answer. It matches ErrUnreachable and its cause
// (fs.ErrNotExist, context.DeadlineExceeded, ...).
type UnreachableError struct {
	Addr   string
	Reason Reason
	Err    error
}

func (e *UnreachableError) Error() string {
	if e.Reason == NotThere || e.Reason == Refused {
		return "mknetd does not run: nothing answers at " + strings.TrimPrefix(e.Addr, "unix://")
	}
	return fmt.Sprintf("mknetd at %s: %s: %v", e.Addr, e.Reason, e.Err)
}

func (e *UnreachableError) Is(target error) bool { return target == ErrUnreachable }
func (e *UnreachableError) Unwrap() error        { return e.Err }

// ReplyError is an answer that the API does not allow. Another program listens there, or
// another version of mknetd.
type ReplyError struct {
	Addr, Call string // "POST /v1/endpoints"
	Why        string
}

func (e *ReplyError) Error() string {
	return fmt.Sprintf("mknetd at %s: %s: unexpected answer: %s", e.Addr, e.Call, e.Why)
}

// transportError finds the error for a call without an answer. If permissions or a
// certificate are the reason, mknetd is not "unreachable".
func transportError(ctx context.Context, addr, call string, err error) error {
	unreachable := func(r Reason) error { return &UnreachableError{Addr: addr, Reason: r, Err: err} }
	var op *net.OpError
	var timeout interface{ Timeout() bool }
	switch {
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("mknetd answers only root and the members of its socketGroup: %w", err)
	case errors.Is(err, context.Canceled) && ctx.Err() != nil:
		return fmt.Errorf("mknetd at %s: %s: %w", addr, call, err)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded),
		errors.Is(err, syscall.EAGAIN), // the listener's backlog is full
		errors.As(err, &timeout) && timeout.Timeout():
		return unreachable(TimedOut)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return unreachable(NotThere)
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ENOTSOCK):
		return unreachable(Refused)
	case isTLS(err):
		return fmt.Errorf("mknetd at %s: %s: %w", addr, call, err)
	case errors.As(err, &op) && op.Op == "dial":
		return unreachable(NotThere)
	}
	return unreachable(Broken)
}
