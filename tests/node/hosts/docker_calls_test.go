package hosts

import (
	"fmt"
	"io"
	"net"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// dockerd cannot repeat a call that it has sent, so each caller that has connected needs its reply.
func TestDriverAnswersAllWhoConnectDuringStop(t *testing.T) {
	n := node.New(t)
	node.CallDriver(t, "DeleteEndpoint", "", "run the command again")

	const callers = 8
	results := make(chan error)
	for range callers {
		conn, err := net.Dial("unix", node.DriverSocket)
		netlab.Must(t, err)
		go func() { results <- callUntilRefused(conn) }()
	}
	n.Stop(t)
	for range callers {
		netlab.Must(t, <-results)
	}
	if left := netlab.Run(t, "ls", "-A", "/run/docker/plugins"); left != "" {
		t.Errorf("dockerd's directory still has %s", left)
	}
	n.Start(t)
}

func callUntilRefused(conn net.Conn) error {
	for conn != nil {
		if _, err := io.WriteString(conn, "POST /NetworkDriver.GetCapabilities HTTP/1.0\r\n\r\n"); err != nil {
			return err
		}
		reply, err := io.ReadAll(conn)
		conn.Close()
		if err != nil || len(reply) == 0 {
			return fmt.Errorf("a call got no reply: %w", err)
		}
		conn, _ = net.Dial("unix", node.DriverSocket) // nil after the stop
	}
	return nil
}
