package workday

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/process"
)

// session is the shell of the user, or the shell inside one run.
type session struct {
	run    *run
	shell  *process.Shell
	stderr *os.File

	endsOnFullDisk bool
	hasEnded       bool
	status         int    // after the end; -1 for a signal
	messages       string // after the end
}

func (s *session) String() string {
	if s.run.actor == user {
		return "the user"
	}
	return fmt.Sprintf("job %d.%d (%s, %s)", s.run.actor, s.run.number, s.run.dir, s.run.ending)
}

func (s *session) wasKilled() bool { return s.run.ending != exits && s.run.ending != closedPipe }

// start returns when the shell answers, or when cmd has ended without that.
func (s *session) start(cmd *exec.Cmd, patience time.Duration) error {
	reader, writer, err := os.Pipe()
	if err != nil {
		return err
	}
	s.stderr = reader
	cmd.Stderr = writer
	s.shell, err = process.StartShell("", cmd)
	writer.Close()
	if err != nil {
		s.hasEnded = true
		return errors.Join(err, reader.Close())
	}
	if _, _, err := s.shell.Run("true", patience); err != nil {
		return errors.Join(s.collect(), s.stderr.Close())
	}
	return nil
}

// end plays the run's ending, and waits for all its processes.
func (s *session) end(patience time.Duration) error {
	defer s.stderr.Close()
	all := openTree(s.shell.Process.Process.Pid)
	defer all.close()
	var err error
	switch s.run.ending {
	case exits:
		s.exit(patience)
	case closedPipe:
		err = errors.Join(s.readMessages(), s.stderr.Close())
		s.stderr = nil
		s.exit(patience)
	case killCaller:
		s.shell.Kill()
	case killRoot:
		err = all.killCommandOfSudo()
	case killAll:
		all.kill()
	case killAllAtEnd:
		s.exit(patience)
		time.Sleep(s.run.killDelay)
		all.kill()
	}
	return errors.Join(err, all.wait(patience), s.collect())
}

// exit returns just before the shell exits.
func (s *session) exit(patience time.Duration) {
	_, _, _ = s.shell.Run(`printf '\0%d\n' 0; exit 0`, patience) // the exit can close the pipe before the answer is read
}

// collect waits for the first process, and takes its status and messages.
func (s *session) collect() error {
	<-s.shell.Done
	s.hasEnded = true
	s.status = s.shell.ProcessState.ExitCode()
	if s.stderr == nil {
		return nil
	}
	return s.readMessages()
}

// readMessages reads the bytes that are in the pipe now.
func (s *session) readMessages() error {
	size, err := unix.IoctlGetUint32(int(s.stderr.Fd()), unix.TIOCINQ)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(io.LimitReader(s.stderr, int64(size)))
	s.messages = string(text)
	return err
}
