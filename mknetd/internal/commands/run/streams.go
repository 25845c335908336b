package run

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/signal"
	"syscall"

	"mknet/internal/job/exitstatus"
	"mknet/internal/job/shutdown"
	"mknet/mknetd/internal/commands/subcmd"
)

// withQueue runs a job with a queue before its standard error. After the job's cleanup it waits for the reader.
func withQueue(out subcmd.Output, run func(subcmd.Output) (int, error)) (int, error) {
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, syscall.SIGPIPE) // a reader that has gone must not prevent the cleanup
	defer signal.Stop(brokenPipes)
	queue := shutdown.NewQueue(out.Stderr, out.Shutdown)
	out.Stderr = queue
	status, err := run(out)
	if abandoned, ok := errors.AsType[shutdown.AbandonedError](err); ok {
		out.Warn(subcmd.Message(err))
		status = exitstatus.OfSignal(abandoned.Signal)
		err = nil
	}
	if abandoned, ok := errors.AsType[shutdown.AbandonedError](queue.Flush()); ok {
		status = cmp.Or(status, exitstatus.OfSignal(abandoned.Signal))
	}
	return status, err
}

// keepLastMessages makes room for the report, even if the workload has filled the queue.
func (j *job) keepLastMessages() {
	if queue, ok := j.Stderr.(*shutdown.Queue); ok {
		queue.RemoveLimit()
	}
}

// writeResult writes a report or a policy. Only a signal ends the wait for a reader, and none the wait for a disk.
func (j *job) writeResult(to io.Writer, text string) error {
	if text == "" {
		return nil
	}
	write := func() error {
		_, err := io.WriteString(to, text)
		return err
	}
	var target os.FileInfo
	if file, ok := to.(*os.File); ok {
		target, _ = file.Stat() // the write tells of a closed descriptor
	}
	messages, _ := os.Stderr.Stat()
	if queue, ok := j.Stderr.(*shutdown.Queue); ok && os.SameFile(target, messages) {
		_ = queue.Flush() // no message may land inside the text; the write fails in the same way
	}
	if target != nil && target.Mode().IsRegular() {
		return write()
	}
	return j.Shutdown.Await(write)
}
