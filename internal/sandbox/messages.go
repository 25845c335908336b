package sandbox

import (
	"os"

	"mknet/internal/job/shutdown"
)

var (
	// initShutdown is the parent's request, as the first process knows it from its lifeline.
	initShutdown shutdown.Request
	// stderr takes all messages of the first process. A write to os.Stderr would wait if the job has filled it.
	stderr = shutdown.NewQueue(os.Stderr, &initShutdown)
)

// confirmedStderr is like stderr, but a write waits for the reader, and fails if the message has not arrived. A store
// needs that, because its lifetime starts only when the user knows of it.
type confirmedStderr struct{}

func (confirmedStderr) Write(message []byte) (int, error) {
	n, _ := stderr.Write(message) // it never fails
	return n, stderr.Flush()
}
