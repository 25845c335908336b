package child

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

const dyingFrontName = "dying-front"

// init lets the test program play both processes, because it runs on the main thread.
func init() {
	switch os.Args[0] {
	case dyingFrontName:
		playDyingFront()
	case supervisorName:
		signals := Notify()
		before := frontHasEnded()
		fmt.Fprintln(os.Stderr, "ready")
		<-signals
		fmt.Println(before, frontHasEnded())
		os.Exit(0)
	}
}

// playDyingFront starts a supervisor, and then ends only its own main thread.
func playDyingFront() {
	supervisor := &exec.Cmd{
		Path:        "/proc/self/exe",
		Args:        []string{supervisorName},
		Stdout:      os.Stdout,
		SysProcAttr: &syscall.SysProcAttr{Pdeathsig: unix.SIGTERM},
	}
	ready, err := supervisor.StderrPipe()
	if err != nil {
		log.Fatal(err)
	}
	if err := supervisor.Start(); err != nil {
		log.Fatal(err)
	}
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		log.Fatal(err)
	}
	_, _, _ = unix.Syscall(unix.SYS_EXIT, 0, 0, 0) // it does not return
}

// After SIGKILL on a busy host, the other threads can outlive the main thread for a while.
func TestFrontEndsWithItsMainThread(t *testing.T) {
	front := &exec.Cmd{Path: "/proc/self/exe", Args: []string{dyingFrontName}, Stderr: os.Stderr}
	output, err := front.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := front.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = front.Process.Kill() // it may have failed
		_ = front.Wait()         // it reports that kill
	})
	got, err := bufio.NewReader(output).ReadString('\n')
	if want := "false true\n"; got != want {
		t.Errorf("frontHasEnded before and after the signal: got %q (%v), want %q", got, err, want)
	}
}
