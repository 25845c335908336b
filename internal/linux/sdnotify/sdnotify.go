// Package sdnotify tells systemd the state of a service (sd_notify(3)).
// Unlike coreos/go-systemd, it gives up if systemd does not read its socket.
package sdnotify

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"
)

// Send sends a state such as "READY=1". It does nothing unless systemd has started this program.
func Send(state string) error {
	path := os.Getenv("NOTIFY_SOCKET")
	if path == "" {
		return nil
	}
	conn, err := net.Dial("unixgram", path) // net accepts '@' for an abstract address too
	if err != nil {
		return fmt.Errorf("notify systemd: %w", err)
	}
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, err = conn.Write([]byte(state))
	return errors.Join(err, conn.Close())
}
