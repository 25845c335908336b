package sandbox

import (
	"os"
	"strings"
	"syscall"
	"testing"
)

func TestFailureOfAServerHasItsFirstWords(t *testing.T) {
	reader, output, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	server := watchServer("virtiofsd", reader)
	// More than a pipe holds, so the write ends only if the rest is read.
	if _, err := output.WriteString("no such \x1b[1moption\n" + strings.Repeat("noise\n", 100_000)); err != nil {
		t.Fatal(err)
	}
	output.Close()
	got := server.failure(syscall.WaitStatus(2 << 8)).Error()
	const want = "virtiofsd has ended with status 2\n  | "
	if !strings.HasPrefix(got, want) || !strings.Contains(got, "no such") || strings.Contains(got, "\x1b") {
		t.Errorf("got %.100q", got)
	}
	if len(got) > 2*maxServerOutputBytes {
		t.Errorf("the message has %d bytes", len(got))
	}
}
