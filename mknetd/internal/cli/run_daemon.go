package cli

import (
	"fmt"
	"net"
	"os"
	"time"

	"mknet/mknetd/internal/doctor"
	"mknet/mknetd/internal/names/resolver"
	"mknet/spec/client"
)

const (
	// startPatience serves a script that has just started mknetd and its resolver.
	startPatience = 10 * time.Second
	// restartPatience lets a command outlast a restart of mknetd.
	restartPatience = 30 * time.Second
	// callPatience covers a restart that begins between two calls.
	callPatience = 10 * time.Second
)

// await waits until a socket accepts, and says so if that takes a while. It returns false if it gives up.
func (p *Program) await(name, socket string, patience time.Duration, cures ...string) bool {
	for began, told := time.Now(), false; ; time.Sleep(20 * time.Millisecond) {
		if conn, err := net.Dial("unix", socket); err == nil {
			conn.Close()
			return true
		}
		if time.Since(began) >= patience {
			return false
		}
		if !told && time.Since(began) > time.Second {
			fmt.Fprintf(p.Stderr, "mknetd: waiting up to %v for %s\n", patience.Round(time.Second), name)
			for _, cure := range cures {
				fmt.Fprintln(p.Stderr, "  ->", cure)
			}
			told = true
		}
	}
}

// daemonAt returns a client once mknetd listens. If mknetd stays away, its calls fail at once.
func (p *Program) daemonAt(socket string, patience time.Duration) (*client.Client, error) {
	cure := doctor.CureFor(&client.UnreachableError{Reason: client.NotThere})
	if !p.await("mknetd to start", socket, patience, cure) {
		return client.New("unix://" + socket)
	}
	return client.New("unix://"+socket, client.WithPatience(callPatience))
}

// awaitResolver waits only if mknetd is new, too. mknetd warns of a resolver that stays away.
func (p *Program) awaitResolver(socket string) {
	if info, err := os.Stat(socket); err == nil {
		p.await("the resolver to start", resolver.ControlSocket(socket), startPatience-time.Since(info.ModTime()).Abs())
	}
}
