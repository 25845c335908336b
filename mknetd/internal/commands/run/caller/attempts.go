package caller

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// attempt is one way to call sudo.
type attempt struct {
	flags   []string
	quiet   bool // a later attempt shows sudo's messages
	sibling bool // sudo becomes a child of our parent
}

// attempts returns the calls of sudo in their order. None makes a ticket: a line that a job has
// left in a Makefile or in .git/config could use it to become root.
func attempts() []attempt {
	// -N uses a ticket, but writes none. It came with sudo 1.9.12. -k also ignores the ticket.
	asking := []string{"-N"}
	silent := []string{"-N", "-n"}
	if exec.Command("sudo", "-N", "-h").Run() != nil {
		asking = []string{"-k"}
		silent = []string{"-n"}
	}
	if hasTerminal() {
		warnInBackground(asking)
		return []attempt{{flags: asking}}
	}

	// Without a terminal, a ticket belongs to sudo's parent (sudoers(5), timestamp_type). That was
	// our own process if the script has ended with exec, and else the script's.
	list := []attempt{{flags: silent, quiet: true}}
	if parentIsShell() {
		list = append(list, attempt{flags: silent, quiet: true, sibling: true})
	}
	if os.Getenv("SUDO_ASKPASS") != "" {
		asking = append(asking, "-A")
	}
	return append(list, attempt{flags: asking})
}

// warnInBackground explains why the shell is about to report a stopped job.
func warnInBackground(flags []string) {
	self, err := procfs.Self()
	if err != nil {
		return
	}
	if stat, err := self.Stat(); err != nil || stat.TPGID == stat.PGRP {
		return
	}
	if exec.Command("sudo", append([]string{"-n", "-v"}, flags...)...).Run() != nil {
		fmt.Fprintln(os.Stderr, "mknetd: sudo cannot ask for a password in the background. If this job stops, type fg")
	}
}

func hasTerminal() bool { return terminalOf(os.Getpid()) != 0 }

// parentIsShell is true for parents that reap a child which they have not started. Another program
// could take that child's end for ours.
func parentIsShell() bool {
	program, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", os.Getppid())) // fails for another user's
	return slices.Contains([]string{"sh", "bash", "dash", "zsh", "mksh", "ksh93"}, filepath.Base(program))
}

// refusal names the cure after the last attempt. sudo has printed its own reason.
func refusal() error {
	cure := "if you may not use sudo, ask for that right, or let root start it"
	if confined, _ := unix.PrctlRetInt(unix.PR_GET_NO_NEW_PRIVS, 0, 0, 0, 0); confined == 1 {
		cure = "sudo cannot work in a sandbox, such as that of mknetd run: start it outside"
	} else if !hasTerminal() {
		cure = "sudo has no terminal to ask for a password. Set SUDO_ASKPASS, or call `sudo -S -v` earlier " +
			"in the same shell script. A subshell or a wrapper such as timeout does not get that ticket\n" +
			"  -> " + cure
	}
	return fmt.Errorf("sudo has not started it\n  -> %s", cure)
}
