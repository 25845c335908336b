package api_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// healthWith asks for mknetd's health while the process can open only spare more
// descriptors. The client's descriptor is open before.
func healthWith(t *testing.T, socket string, spare int) string {
	t.Helper()
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: int64(patience.Seconds())}); err != nil {
		t.Fatal(err)
	}
	defer netlab.Exhaust(t, spare)()
	if err := unix.Connect(fd, &unix.SockaddrUnix{Name: socket}); err != nil {
		t.Fatal(err)
	}
	if _, err := unix.Write(fd, []byte("GET /v1/daemon/health HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	var answer strings.Builder
	buf := make([]byte, 4096)
	for {
		n, err := unix.Read(fd, buf)
		if errors.Is(err, unix.EINTR) { // the kernel restarts no read that has a timeout
			continue
		}
		if err != nil {
			t.Fatalf("after %q: %v", answer.String(), err)
		}
		if n == 0 {
			return answer.String()
		}
		answer.Write(buf[:n])
	}
}

// If mknetd has no descriptors left to identify a caller, it returns a retryable error.
// Without a PID, the caller could not ATTACH, and UNBIND would kill it.
func TestUnidentifiedCallerMustRetry(t *testing.T) {
	suite.Root(t)
	for _, group := range []int{-1, 4242} {
		for spare := 1; spare <= 2; spare++ { // for the connection, then for the pidfd or the groups in /proc
			t.Run(fmt.Sprintf("group %d, %d descriptors", group, spare), func(t *testing.T) {
				s := serve(t, &fake{}, func(cfg *api.Config) { cfg.SocketGID = group }) // a new server, without open descriptors of the last caller
				answer := healthWith(t, s.socket, spare)
				if !strings.Contains(answer, " 503 ") || !strings.Contains(answer, `"retryable":true`) || !strings.Contains(answer, "LimitNOFILE") {
					t.Errorf("got %q, want 503, retryable", answer)
				}
				if answer := healthWith(t, s.socket, 8); !strings.Contains(answer, " 200 ") {
					t.Errorf("with descriptors: got %q, want 200", answer)
				}
			})
		}
	}
}
