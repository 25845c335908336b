package api

import (
	"errors"
	"fmt"

	"mknet/spec/endpoint"
)

// Code is the stable name of a kind of error.
type Code string

// A code never gets another name or meaning.
const (
	InvalidArgument    Code = "INVALID_ARGUMENT"    // the request is malformed; it will never work as it is
	NotFound           Code = "NOT_FOUND"           // no such endpoint, lease or document
	AlreadyExists      Code = "ALREADY_EXISTS"      // the attachment or the interface is already there
	StaleIdentity      Code = "STALE_IDENTITY"      // the attachment now belongs to another namespace or endpoint
	StaleGeneration    Code = "STALE_GENERATION"    // another endpoint or sandbox generation is the current one
	FailedPrecondition Code = "FAILED_PRECONDITION" // the endpoint's state does not allow it now
	ResourceExhausted  Code = "RESOURCE_EXHAUSTED"  // no free address, too many calls, too many objects
	Unavailable        Code = "UNAVAILABLE"         // mknetd or the kernel cannot do it now
	Unsupported        Code = "UNSUPPORTED"         // this kernel or this mode does not support it
	Internal           Code = "INTERNAL"            // a bug, or an unexpected answer of the kernel
)

// mapping gives the HTTP status and the CNI code for each code. It does not use
// net/http, because mk-agent must stay small.
var mapping = map[Code]struct {
	http int
	cni  uint
}{
	InvalidArgument:    {400, 7},   // CNI 7: invalid network config
	NotFound:           {404, 3},   // CNI 3: unknown container
	AlreadyExists:      {409, 100}, // 100 and above are ours
	StaleIdentity:      {409, 101},
	StaleGeneration:    {409, 102},
	FailedPrecondition: {412, 103},
	ResourceExhausted:  {429, 104},
	Unavailable:        {503, 11}, // CNI 11: try again later
	Unsupported:        {501, 2},  // CNI 2: unsupported field
	Internal:           {500, 105},
}

// HTTPStatus returns the status for the code; 500 for an unknown one.
func (c Code) HTTPStatus() int {
	if m, ok := mapping[c]; ok {
		return m.http
	}
	return 500
}

// Error is the error of every mknetd call, on the wire and in Go.
type Error struct {
	Code      Code     `json:"code"`
	Message   string   `json:"message"`           // one line: what failed, for which object, why, and the next step
	Retryable bool     `json:"retryable"`         // the same call may succeed later
	Details   []string `json:"details,omitempty"` // one line each: faults, causes, limits
	// Reason tells apart errors with one Code, if a caller can act on the difference.
	Reason endpoint.Reason `json:"reason,omitempty"`
	Args   endpoint.Args   `json:"args,omitempty"`
}

// The reasons of an Error for a request that mknetd does not know. A refused ADD may have the code of a HealthCause.
const (
	UnknownRoute     endpoint.Reason = "unknown-route"     // no such path, or not with this method
	UnknownParameter endpoint.Reason = "unknown-parameter" // args: name
	UnknownField     endpoint.Reason = "unknown-field"     // args: name
)

// WithReason sets the reason and its arguments, and returns e.
func (e *Error) WithReason(reason endpoint.Reason, args endpoint.Args) *Error {
	e.Reason = reason
	e.Args = args
	return e
}

func (e *Error) Error() string { return string(e.Code) + ": " + e.Message }

// Is compares only the codes, so that errors.Is(err, &api.Error{Code: api.NotFound}) works.
func (e *Error) Is(target error) bool {
	t, ok := target.(*Error)
	return ok && t.Code == e.Code && t.Message == ""
}

// CNICode returns the CNI error code: 11 (try again later) for every retryable error.
func (e *Error) CNICode() uint {
	if e.Retryable {
		return 11
	}
	if m, ok := mapping[e.Code]; ok {
		return m.cni
	}
	return mapping[Internal].cni
}

// Errorf makes an error that a retry does not cure, except for Unavailable.
func Errorf(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...), Retryable: code == Unavailable}
}

// Retryablef makes an error that may be gone after a while.
func Retryablef(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...), Retryable: true}
}

// CodeOf returns the code of the *Error in err, Internal for another error, and nothing for
// nil.
func CodeOf(err error) Code {
	if err == nil {
		return ""
	}
	var e *Error
	if errors.As(err, &e) {
		return e.Code
	}
	return Internal
}
