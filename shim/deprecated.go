package main

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"mknet/spec/usage"
)

// addDeprecated adds the flags that `run` had in release 0.1.
func addDeprecated(run *cobra.Command, o *options) {
	f := run.Flags()
	bound, parentDeath, priority := f.Bool("bound", false, ""), f.Bool("parent-death", false, ""), f.Int("priority", 0, "")
	usage.Hide(run, "bound", "parent-death", "priority")
	run.PreRunE = func(*cobra.Command, []string) error {
		if *parentDeath {
			o.parentPID = os.Getppid()
		}
		switch {
		case *bound && o.nonceFile == "":
			return errors.New("--bound needs --nonce-file")
		case *priority < -20 || *priority > 19:
			return fmt.Errorf("--priority %d: must be -20 to 19", *priority)
		case *priority != 0:
			return setNice(*priority)
		}
		return nil
	}
}

// setNice changes all threads, because setpriority(2) changes only one. It repeats until no
// new thread has appeared.
func setNice(nice int) error {
	done := map[int]bool{}
	for before := -1; before != len(done); {
		before = len(done)
		threads, err := os.ReadDir("/proc/self/task")
		if err != nil {
			return err
		}
		for _, thread := range threads {
			id, _ := strconv.Atoi(thread.Name()) // all names are numbers
			if err := unix.Setpriority(unix.PRIO_PROCESS, id, nice); err != nil && !errors.Is(err, unix.ESRCH) {
				return fmt.Errorf("--priority %d: %w", nice, err)
			}
			done[id] = true
		}
	}
	return nil
}
