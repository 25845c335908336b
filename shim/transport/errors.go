package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// Kind is the reason why a child could not be reached.
type Kind string

// The kinds.
const (
	// NoDevice: no vsock in this kernel, no such CID, or no VMM behind the socket. The
	// child does not run.
	NoDevice Kind = "no device"
	// Refused: the child runs, but nothing listens on the port.
	Refused Kind = "refused"
	// TimedOut: the child does not answer, because it boots or hangs.
	TimedOut Kind = "timed out"
	// Unsupported: this kernel lacks the transport of the address. No retry helps.
	Unsupported Kind = "unsupported"
	// Denied: this process has no permission.
	Denied Kind = "not permitted"
	// Other: anything else.
	Other Kind = "failed"
)

// DialError is the error of Dial for a valid address.
type DialError struct {
	Address Address
	Kind    Kind
	Err     error
}

func (e *DialError) Error() string {
	return fmt.Sprintf("dial %s: %s: %v%s", e.Address, e.Kind, e.Err, e.hint())
}

func (e *DialError) Unwrap() error { return e.Err }

// Is matches another *DialError by Kind alone, so that
// errors.Is(err, &DialError{Kind: Refused}) works.
func (e *DialError) Is(target error) bool {
	t, ok := target.(*DialError)
	return ok && t.Kind == e.Kind && t.Err == nil
}

func (e *DialError) hint() string {
	switch {
	case e.Kind == Unsupported && e.Address.multikernel:
		return " (this kernel has no multikernel vsock transport: use vsock:// without the option, or a multikernel kernel)"
	case e.Address.lacksModule(e.Err):
		return moduleHint
	case e.Kind == NoDevice && e.Address.multikernel:
		return fmt.Sprintf(" (no instance has ID %d, or it is this kernel: see kerf show)", e.Address.cid)
	case e.Kind == TimedOut && errors.Is(e.Err, unix.ENOSPC):
		return " (the child does not empty its message ring: it has stopped, or hangs)"
	case e.Kind == TimedOut && stopped(e.Err):
		return fmt.Sprintf(" (instance %d does not run: see kerf show)", e.Address.cid)
	case e.Kind == TimedOut && e.Address.multikernel:
		return " (do the child and its mk-agent run?)" // some versions do not refuse a dial
	case e.Kind == NoDevice && errors.Is(e.Err, unix.EAFNOSUPPORT):
		return " (modprobe vsock and the transport's module: vhost_vsock, vmw_vsock_virtio_transport or vsock_loopback)"
	case e.Kind == NoDevice && e.Address.scheme == schemeVsock && NewNamespacesHideVsock():
		return fmt.Sprintf(" (no child has CID %d, or net.vsock.child_ns_mode=local hides it: "+
			"if QEMU has its own network namespace, give it vhostfd= from this one)", e.Address.cid)
	case e.Kind == NoDevice && e.Address.scheme == schemeVsock:
		return fmt.Sprintf(" (no child has CID %d, or its vsock transport is not loaded)", e.Address.cid)
	case e.Kind == NoDevice && e.Address.scheme == schemeHybrid:
		return " (the VMM does not run, or its vsock socket is elsewhere)"
	case e.Kind == Refused:
		return " (is mk-agent running there?)"
	case e.Kind == Denied:
		return " (needs root)"
	}
	return ""
}

const moduleHint = " (modprobe mk_transport; the kernel needs CONFIG_MULTIKERNEL_VSOCKETS)"

// lacksModule reports whether err means that the multikernel transport is not loaded.
func (a Address) lacksModule(err error) bool {
	return a.multikernel && (errors.Is(err, unix.ENODEV) || errors.Is(err, unix.EAFNOSUPPORT))
}

// stopped reports whether the multikernel transport knows the instance, but that does not run.
// The errno depends on the version of the kernel.
func stopped(err error) bool {
	return errors.Is(err, unix.EHOSTDOWN) || errors.Is(err, unix.ESHUTDOWN)
}

// dialError finds the kind for a cause. The errnos come from net/vmw_vsock/af_vsock.c,
// virtio_transport_common.c and vhost/vsock.c.
func dialError(ctx context.Context, a Address, err error) error {
	e := &DialError{Address: a, Kind: Other, Err: err}
	switch {
	case ctx.Err() != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded):
		return context.Cause(ctx)
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded):
		e.Kind = TimedOut
	case errors.Is(err, errUnsupported):
		e.Kind = Unsupported
	case errors.Is(err, unix.EAFNOSUPPORT), errors.Is(err, unix.ENODEV), errors.Is(err, unix.ENETUNREACH), errors.Is(err, unix.EHOSTUNREACH),
		errors.Is(err, unix.EADDRNOTAVAIL), errors.Is(err, unix.ENXIO), errors.Is(err, unix.ESOCKTNOSUPPORT):
		e.Kind = NoDevice
	case a.multikernel && errors.Is(err, unix.EINVAL): // no such instance
		e.Kind = NoDevice
	case a.multikernel && (errors.Is(err, unix.ENOSPC) || stopped(err)):
		e.Kind = TimedOut
	case errors.Is(err, fs.ErrNotExist):
		// The socket file is missing: the VMM or the development agent does not run.
		e.Kind = Refused
		if a.scheme == schemeHybrid {
			e.Kind = NoDevice
		}
	case errors.Is(err, unix.ECONNREFUSED) && a.scheme == schemeHybrid:
		e.Kind = NoDevice // a dead VMM has left its socket file
	case errors.Is(err, unix.ECONNREFUSED), errors.Is(err, unix.ECONNRESET), errors.Is(err, unix.EPIPE), errors.Is(err, io.EOF):
		e.Kind = Refused
	case errors.Is(err, unix.ETIMEDOUT):
		e.Kind = TimedOut
	case errors.Is(err, fs.ErrPermission):
		e.Kind = Denied
	}
	return e
}

// errUnsupported means that the kernel lacks a socket option.
var errUnsupported = errors.New("the kernel does not know SO_VM_SOCKETS_TRANSPORT")
