package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"time"

	"mknet/spec/client"
)

// Until repeats f until it returns true, and reports whether that happened within limit.
func Until(limit time.Duration, f func() bool) bool {
	deadline := time.Now().Add(limit)
	for pause := 10 * time.Millisecond; !f(); pause = min(2*pause, 300*time.Millisecond) {
		if time.Now().After(deadline) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}

// startPatience is longer than Patience, because the kernel's verifier needs many seconds for a start of mknetd in
// an emulated guest.
const startPatience = 4 * Patience

// StartReady is like Start, but waits until ready returns nil. If the program ends before,
// or this takes longer than startPatience, the error contains the end of its log.
func StartReady(log string, cmd *exec.Cmd, ready func() error) (*Process, error) {
	p, err := Start(log, cmd)
	if err != nil {
		return nil, err
	}
	Until(startPatience, func() bool { err = ready(); return err == nil || p.Ended() })
	if err == nil {
		return p, nil
	}
	p.Kill()
	said, _ := os.ReadFile(log)
	return p, fmt.Errorf("%s is not ready: %w: %s", cmd.Path, err, said[max(0, len(said)-3000):])
}

// Listens returns a ready function for a program with a unix socket.
func Listens(socket string) func() error {
	return func() error {
		conn, err := net.DialTimeout("unix", socket, time.Second)
		if err == nil {
			err = conn.Close()
		}
		return err
	}
}

// Answers returns a ready function for mknetd: it answers and has checked all endpoints.
func Answers(socket string) func() error {
	return func() error {
		c, err := client.New("unix://" + socket)
		if err != nil {
			return err
		}
		defer c.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		h, err := c.Health(ctx)
		if err == nil && h.Pending > 0 {
			err = fmt.Errorf("%d endpoints are pending", h.Pending)
		}
		return err
	}
}

// StartDaemon starts mknetd with its socket, state and log in dir. config has additional
// lines of its configuration.
func StartDaemon(program, dir, config string) (*Process, error) {
	path, socket := dir+"/config.yaml", dir+"/mknetd.sock"
	text := fmt.Sprintf("socket: %s\nstateDir: %s/state\n%s\n", socket, dir, config)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		return nil, err
	}
	return StartReady(dir+"/mknetd.log", exec.Command(program, "serve", "--config", path), Answers(socket))
}
