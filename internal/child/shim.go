package child

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"mknet/internal/job"
	"mknet/shim/transport"
	"mknet/spec/api"
)

// The descriptors that a shim inherits.
const (
	shimTokenFD = firstInherited + iota
	shimJobFD
	shimAgentFD
)

// shimStatus is a line of `mk-shim run --events`.
type shimStatus struct {
	State      string         `json:"state"`
	LastError  string         `json:"lastError"`
	Offline    api.Offline    `json:"offline"`
	Dial       transport.Kind `json:"dial"`
	ExitStatus *int           `json:"exitStatus"` // of the child's command
}

func (s shimStatus) connected() bool { return s.State == "connected" }

// shim is one mk-shim. It is a process of its own, because it reads bytes from the child, and so
// gives up root's powers.
type shim struct {
	*process
	// events is closed when the shim has ended. Read it to its end.
	events      chan shimStatus
	exitMessage string // its error; valid when events is closed
}

func startShim(cfg Config, id identity, jobSocket *os.File) (*shim, error) {
	events, eventsEnd, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer eventsEnd.Close()
	log, logEnd, err := os.Pipe()
	if err != nil {
		events.Close()
		return nil, err
	}
	defer logEnd.Close()

	cmd := exec.Command(cfg.Shim, "run",
		"--socket", cfg.Socket,
		"--endpoint", cfg.Endpoint.Generation.String(),
		"--sandbox-id="+id.sandbox.ID,
		"--sandbox-generation", id.sandbox.Generation,
		"--agent", cfg.Machine.Agent().String(),
		"--token", fmt.Sprintf("/proc/self/fd/%d/%s", shimTokenFD, tokenName),
		"--runtime-pid", strconv.Itoa(os.Getpid()),
		"--connect-timeout", "0",
		"--log-level", "warn",
		"--events",
	)
	if cfg.Job != nil {
		cmd.Args = append(cmd.Args, "--require-job")
	}
	if cfg.Endpoint.Mode.HasNIC() {
		cmd.Args = append(cmd.Args, "--job-only")
	}
	cmd.Env = append(os.Environ(), fmt.Sprint(job.SocketVariable, "=", shimJobFD))
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setpgid:   true,            // the job needs it also after Ctrl-C
		Pdeathsig: syscall.SIGCONT, // a paused shim would miss our death, and keep the endpoint
	}
	cmd.Stdout = eventsEnd
	cmd.Stderr = logEnd
	cmd.ExtraFiles = []*os.File{id.tokenDir, jobSocket, cfg.Machine.Agent().handle}
	var p *process
	err = cfg.Machine.Agent().inNamespace(func() (err error) {
		p, err = cfg.Reaper.start(cmd)
		return err
	})
	if err != nil {
		events.Close()
		log.Close()
		return nil, fmt.Errorf("start mk-shim: %w", err)
	}
	s := &shim{process: p, events: make(chan shimStatus)}
	go func() {
		defer close(s.events)
		var reading sync.WaitGroup
		reading.Go(func() { s.readLog(log, cfg.Messages) })
		s.readEvents(events)
		reading.Wait()
		<-p.ended
	}()
	return s, nil
}

func (s *shim) readEvents(pipe io.ReadCloser) {
	defer pipe.Close()
	lines := json.NewDecoder(pipe)
	for {
		var status shimStatus
		if err := lines.Decode(&status); err != nil {
			return
		}
		s.events <- status
	}
}

// readLog passes warnings on, and keeps the error with which the shim ends.
func (s *shim) readLog(pipe io.ReadCloser, warnings io.Writer) {
	defer pipe.Close()
	lines := bufio.NewScanner(pipe)
	for lines.Scan() {
		text, final := strings.CutPrefix(lines.Text(), "mk-shim: ")
		switch {
		case final:
			s.exitMessage = text
		case s.exitMessage != "":
			s.exitMessage += "; " + text
		default:
			fmt.Fprintln(warnings, "mk-shim:", text)
		}
	}
}
