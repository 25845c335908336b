package run

import (
	"fmt"
	"net"
	"os"
	"time"

	"mknet/internal/text/cure"
	"mknet/mknetd/internal/config"
	"mknet/spec/client"
)

const (
	// startPatience serves a script that has just started mknetd and its resolver.
	startPatience = 10 * time.Second
	// restartPatience lets a job outlast a restart of mknetd.
	restartPatience = 30 * time.Second
	// callPatience covers a restart that begins between two calls.
	callPatience = 10 * time.Second
)

// await waits until a socket accepts, and says so if that takes a while. It returns false if it gives up.
func (j *job) await(name, socket string, patience time.Duration, cures ...string) bool {
	began := time.Now()
	told := false
	for {
		if conn, err := net.Dial("unix", socket); err == nil {
			conn.Close()
			return true
		}
		if time.Since(began) >= patience {
			return false
		}
		if !told && time.Since(began) > time.Second {
			fmt.Fprintf(j.Stderr, "mknetd: waiting up to %v for %s\n", patience.Round(time.Second), name)
			for _, step := range cures {
				fmt.Fprintln(j.Stderr, "  ->", step)
			}
			told = true
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// dialDaemon returns a client once mknetd listens. If mknetd stays away, its calls fail at once.
func (j *job) dialDaemon(patience time.Duration) (*client.Client, error) {
	howToStart := cure.For(&client.UnreachableError{Reason: client.NotThere})
	if !j.await("mknetd to start", j.socket, patience, howToStart) {
		return client.New("unix://" + j.socket)
	}
	return client.New("unix://"+j.socket, client.WithPatience(callPatience))
}

// awaitResolver waits only if mknetd is new, too. mknetd warns of a resolver that stays away.
func (j *job) awaitResolver() {
	info, err := os.Stat(j.socket)
	if err != nil || len(j.allowed.rights.Spec.Egress) == 0 {
		return
	}
	daemonAge := time.Since(info.ModTime()).Abs()
	j.await("the DNS proxy to start", config.ResolverSocket(j.socket), startPatience-daemonAge, cure.StartResolver())
}
