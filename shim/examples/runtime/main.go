// Command runtime is a runtime for one child, with the shim in its own process. spec/runtime.md explains it.
//
//	runtime [--allow=ENTRY]... [--publish=PORT]... [--bandwidth=RATE]
//	        [--wake] [--share-network] [--share-vsock] NAME AGENT-URL LAUNCHER...
//
// The launcher boots the child, adds $CMDLINE to its kernel command line, and runs as long as the child.
// It has no network: `mknetd child launch` starts it, and takes the flags --share-*.
// SIGUSR1 parks the child, and SIGUSR2 resumes it. With --wake, a packet does so too.
// At the end the runtime prints the usage.
// SIGTERM and SIGINT stop the child. After SIGKILL the child lives on, and the same command resumes it.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"mknet/shim/mkshim"
	"mknet/shim/session"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

type child struct {
	name, dir  string
	attachment endpoint.Attachment
	mknetd     *client.Client
	parking    chan os.Signal // SIGUSR1 and SIGUSR2
}

// tenant has the settings from the flags.
type tenant struct {
	part  api.RuntimePart
	wakes bool // a packet resumes the parked child
}

const usage = "usage: runtime [FLAG...] NAME AGENT-URL LAUNCHER... (NAME has only a-z, 0-9 and -)"

func main() {
	log.SetFlags(0)
	args := os.Args[1:]
	t := tenant{part: api.RuntimePart{Mode: api.ListNone}}
	var limit endpoint.Bandwidth
	var flags []string
	for ; len(args) > 0 && strings.HasPrefix(args[0], "--"); args = args[1:] {
		switch flag, value, _ := strings.Cut(args[0], "="); flag {
		case "--allow":
			t.part.Mode = api.ListEnforce
			t.part.Entries = append(t.part.Entries, value)
		case "--publish":
			t.part.Published = append(t.part.Published, value)
		case "--bandwidth":
			var err error
			if limit, err = limit.Edit(value); err != nil {
				log.Fatal(err)
			}
			t.part.Bandwidth = limit.OrNil()
		case "--wake":
			t.wakes = true
		case "--share-network", "--share-vsock":
			flags = append(flags, args[0])
		default:
			log.Fatal(usage)
		}
	}
	if len(args) < 3 || !regexp.MustCompile(`^[a-z0-9][a-z0-9-]*$`).MatchString(args[0]) {
		log.Fatal(usage)
	}
	name, agent := args[0], args[1]
	launcher := slices.Concat([]string{"mknetd", "child", "launch", "--agent", agent}, flags, []string{"--"}, args[2:])
	status, err := run(name, agent, launcher, t)
	if err != nil {
		log.Fatal(err)
	}
	os.Exit(status)
}

// run boots or resumes the child, and returns the status of its job.
func run(name, agent string, launcher []string, t tenant) (status int, err error) {
	c := child{name: name, dir: "/run/vms/" + name, parking: make(chan os.Signal, 8)}
	signal.Notify(c.parking, syscall.SIGUSR1, syscall.SIGUSR2)
	c.attachment = endpoint.Attachment{Network: "vms", ContainerID: name, IfName: "eth0"}
	c.mknetd, err = client.New(api.DefaultSocket)
	if err != nil {
		return 0, err
	}
	if err := os.MkdirAll("/run/vms", 0o700); err != nil {
		return 0, err
	}
	owner, err := lock(c.dir + ".lock") // one runtime for each name
	if err != nil {
		return 0, err
	}
	defer owner.Close()

	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	defer func() { err = errors.Join(err, c.remove(ctx)) }()
	if c.read("generation") == "" || !c.runs() {
		if err := c.remove(ctx); err != nil {
			return 0, err
		}
		if err := c.boot(ctx, launcher, t); err != nil {
			return 0, err
		}
	}
	return c.carry(ctx, agent, t.wakes)
}

// boot adds the endpoint and starts the launcher. Each boot has another token and another sandbox generation.
func (c child) boot(ctx context.Context, launcher []string, t tenant) error {
	generation := rand.Text()
	token := session.NewToken()
	if err := c.provision(ctx, generation, t); err != nil {
		return err
	}
	if err := os.Mkdir(c.dir, 0o700); err != nil {
		return err
	}
	if err := session.CreateTokenFile(c.dir+"/token", token); err != nil {
		return err
	}
	if err := os.WriteFile(c.dir+"/generation", []byte(generation), 0o600); err != nil {
		return err
	}
	running, err := lock(c.dir + "/running")
	if err != nil {
		return err
	}
	defer running.Close()

	const parent = `echo $$ >"$0/pid"; "$@" 3>&-; echo "the launcher has ended with exit status $?" >&2`
	cmd := exec.Command("setsid", append([]string{"--fork", "sh", "-c", parent, c.dir}, launcher...)...)
	cmdline := fmt.Sprintf("mknet.sandbox=%s mknet.generation=%s mknet.token=%x", c.name, generation, token[:])
	cmd.Env = append(os.Environ(), "CMDLINE="+cmdline)
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.ExtraFiles = []*os.File{running}
	return cmd.Run()
}

// provision adds the endpoint with its list, limit and ports.
func (c child) provision(ctx context.Context, generation string, t tenant) error {
	request := api.ProvisionRequest{Sandbox: endpoint.Sandbox{ID: c.name, Generation: generation}}
	request.Attachment = c.attachment
	request.RequestID = generation // a repeated call gets the same endpoint
	request.Publishes = len(t.part.Published) > 0
	request.List = t.part.List()
	return retry(ctx, func() (any, error) { return c.mknetd.Provision(context.Background(), request) })
}

// carry runs one shim after the other, and returns the status of the child's job.
func (c child) carry(ctx context.Context, agent string, wakes bool) (int, error) {
	var last mkshim.Status
	config := mkshim.Config{
		Endpoint:  api.Selector{Attachment: c.attachment},
		Sandbox:   endpoint.Sandbox{ID: c.name, Generation: c.read("generation")},
		Agent:     agent,
		TokenFile: c.dir + "/token",
		OnStatus: func(s mkshim.Status) {
			last = s
			log.Println(s.State, s.Address, s.Offline.Text)
		},
	}
	childLives, stopShim := context.WithCancel(ctx)
	defer stopShim()
	go func() {
		for c.runs() {
			time.Sleep(200 * time.Millisecond)
		}
		time.Sleep(2 * time.Second) // the shim may still have to read the job's status
		stopShim()                  // it would dial a dead child for ever
	}()
	for {
		c.signal(syscall.SIGCONT) // it may be parked
		parks, err := c.runShim(childLives, config)
		switch {
		case last.ExitStatus != nil:
			return *last.ExitStatus, nil
		case ctx.Err() != nil:
			return 0, nil
		case last.Offline.Cause == "gone":
			return 0, errors.New("the endpoint is gone")
		case childLives.Err() != nil:
			return 0, errors.New("the child has ended without the status of a job")
		case parks: // the shim has sent UNBIND, so the child raises no alert
			c.signal(syscall.SIGSTOP)
			c.awaitResume(childLives, wakes)
			continue
		}
		switch mkshim.ExitCode(err) {
		case 1, 3: // mknetd is away
			time.Sleep(time.Second)
		default:
			return 0, err
		}
	}
}

// runShim runs one shim. parks is true if SIGUSR1 has stopped it.
func (c child) runShim(ctx context.Context, config mkshim.Config) (parks bool, _ error) {
	ctx, stop := context.WithCancel(ctx)
	signalled := make(chan bool, 1)
	go func() {
		signalled <- c.await(ctx, syscall.SIGUSR1)
		stop()
	}()
	err := mkshim.Run(ctx, config)
	stop()
	return <-signalled, err
}

// awaitResume waits for SIGUSR2, or with wakes also for a packet to the parked child.
func (c child) awaitResume(ctx context.Context, wakes bool) {
	ctx, resume := context.WithCancel(ctx)
	defer resume()
	onPacket := func(api.Wakeup) error {
		resume()
		return nil
	}
	if wakes {
		go func() {
			err := retry(ctx, func() (any, error) { return nil, c.mknetd.Wakeups(ctx, c.attachment, onPacket) })
			if ctx.Err() == nil {
				log.Println("no packet can wake the child:", err)
			}
		}()
	}
	c.await(ctx, syscall.SIGUSR2)
}

// await waits for one of the signals for parking. It returns false if ctx ends first.
func (c child) await(ctx context.Context, want os.Signal) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case got := <-c.parking:
			if got == want {
				return true
			}
		}
	}
}

// signal sends a signal to the launcher and its processes.
func (c child) signal(s syscall.Signal) {
	if pid, err := strconv.Atoi(c.read("pid")); err == nil && c.runs() {
		_ = syscall.Kill(-pid, s) // it may have ended meanwhile
	}
}

// remove removes child, endpoint and files. Any of them may be missing.
func (c child) remove(ctx context.Context) error {
	if err := os.RemoveAll(c.dir + "/generation"); err != nil { // first, so that no runtime resumes a dying child
		return err
	}
	for c.runs() {
		c.signal(syscall.SIGKILL)
		time.Sleep(50 * time.Millisecond)
	}
	request := api.DeleteRequest{Selector: api.Selector{Attachment: c.attachment}}
	err := retry(ctx, func() (any, error) {
		reply, err := c.mknetd.Delete(context.Background(), request, nil)
		if reply.Traffic != nil {
			text, _ := json.Marshal(reply.Traffic) // it has only numbers
			log.Printf("usage: %s", text)
		}
		return reply, err
	})
	return errors.Join(err, os.RemoveAll(c.dir))
}

// runs reports whether the launcher's parent holds its lock. A PID alone could belong to another process by now.
func (c child) runs() bool {
	f, err := os.Open(c.dir + "/running")
	if err != nil {
		return false
	}
	defer f.Close()
	err = syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB)
	return errors.Is(err, syscall.EWOULDBLOCK)
}

// read returns the text of one of the child's files, or "" if it is missing.
func (c child) read(file string) string {
	text, _ := os.ReadFile(c.dir + "/" + file)
	return strings.TrimSpace(string(text))
}

// lock opens and locks a file. The lock lasts until each process has closed that descriptor.
func lock(path string) (*os.File, error) {
	f, err := os.Create(path)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// retry repeats a call while mknetd is away or busy. ctx ends only the retries, because
// nobody would know the result of an interrupted call.
func retry(ctx context.Context, call func() (any, error)) error {
	for {
		_, err := call()
		refusal, refused := errors.AsType[*api.Error](err)
		temporary := errors.Is(err, client.ErrUnreachable) || (refused && refusal.Retryable)
		if !temporary || ctx.Err() != nil {
			return err
		}
		log.Println("waiting for mknetd:", err)
		time.Sleep(time.Second)
	}
}
