package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
)

// ErrCutShort is in the error of a job that has lost bytes of a standard stream.
var ErrCutShort = errors.New("was cut short")

// copyBytes fits into one frame, with the 12 bytes of yamux's header.
const copyBytes = MaxFrameBytes - headerBytes - 12

// Copy is io.Copy with a fitting buffer. It tells a failed write from a failed read.
func Copy(to io.Writer, from io.Reader) (readErr, writeErr error) {
	buf := make([]byte, copyBytes)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			if _, err := to.Write(buf[:n]); err != nil {
				return nil, err
			}
		}
		if errors.Is(err, io.EOF) {
			return nil, nil
		}
		if err != nil {
			return err, nil
		}
	}
}

// outputs are the copies of a job's output that the host waits for.
type outputs struct {
	ended       []chan error
	inputFailed chan error
}

// openStreams opens the three streams of a job, and begins to copy.
func (h *Host) openStreams(ctx context.Context, agent *Peer) (*outputs, error) {
	o := &outputs{inputFailed: make(chan error, 1)}
	if h.cfg.Command == nil {
		return o, nil
	}
	input, err := agent.open(ctx, Request{Kind: Stdin})
	if err != nil {
		return nil, err
	}
	for kind, to := range map[Kind]io.Writer{Stdout: h.cfg.Stdout, Stderr: h.cfg.Stderr} {
		stream, err := agent.open(ctx, Request{Kind: kind})
		if err != nil {
			return nil, err
		}
		ended := make(chan error, 1)
		o.ended = append(o.ended, ended)
		go func() { ended <- receive(kind, cmp.Or(to, io.Discard), stream) }()
	}
	go h.sendInput(ctx, input, o.inputFailed)
	return o, nil
}

// sendInput waits for the start, so that a refused job takes none of the input.
func (h *Host) sendInput(ctx context.Context, stream *Stream, failed chan<- error) {
	defer stream.Close()
	select {
	case <-h.started:
	case <-ctx.Done():
		return
	}
	if h.cfg.Stdin == nil {
		return
	}
	// A write fails if the job has closed its input. nohup gives a descriptor that cannot be read.
	readErr, _ := Copy(stream, h.cfg.Stdin)
	if readErr != nil && !errors.Is(readErr, syscall.EBADF) {
		failed <- fmt.Errorf("the job's input %w: %w", ErrCutShort, readErr)
	}
}

// receive copies one output. If its reader has gone, the job gets SIGPIPE at its next write, as a local one does.
func receive(kind Kind, to io.Writer, stream *Stream) error {
	defer stream.Close()
	readErr, writeErr := Copy(to, stream)
	if errors.Is(writeErr, syscall.EPIPE) || errors.Is(writeErr, io.ErrClosedPipe) {
		return nil
	}
	if err := errors.Join(readErr, writeErr); err != nil {
		return fmt.Errorf("the job's %s %w: %w", kind, ErrCutShort, err)
	}
	return nil
}

// wait returns when all output is written. An error means that the job has lost bytes without its knowledge.
func (o *outputs) wait(ctx context.Context) error {
	var errs []error
	for _, ended := range o.ended {
		select {
		case err := <-ended:
			errs = append(errs, err)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	o.ended = nil
	select {
	case err := <-o.inputFailed:
		errs = append(errs, err)
	default:
	}
	return errors.Join(errs...)
}
