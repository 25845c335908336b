package check

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"mknet/internal/probe"
	"mknet/mknetd/internal/cure"
	"mknet/spec/client"
	"mknet/spec/version"
)

// findVersions asks the host's programs for their versions. It asks no unknown launcher, because a script might boot.
func (c *checker) findVersions(ctx context.Context) {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	c.noteVersion("mknetd", version.Version)
	programs := []string{c.CNI, c.Shim}
	if name := filepath.Base(c.Launcher[0]); name == "kerf" || strings.HasPrefix(name, "qemu-system-") {
		programs = append(programs, c.Launcher[0])
	}
	for _, program := range programs {
		cmd := exec.CommandContext(ctx, program, "--version")
		cmd.WaitDelay = time.Second
		output, err := cmd.CombinedOutput()
		if err != nil {
			output = []byte("unknown: " + err.Error())
		}
		c.noteVersion(filepath.Base(program), string(output))
	}
}

func (c *checker) noteVersion(part, text string) {
	line, _, _ := strings.Cut(text, "\n")
	c.result.Versions[part] = printable(line)
	c.log.record("version  ", part+": "+line)
}

// askDaemon checks that mknetd takes an ADD, and notes the state of the host before the first one.
func (c *checker) askDaemon(ctx context.Context) (err error) {
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	c.host, err = probe.RunningKernel()
	if err != nil {
		return err
	}
	c.noteVersion("hostKernel", c.host.Release)
	health, err := c.Client.Health(ctx)
	if errors.Is(err, client.ErrUnreachable) {
		return fmt.Errorf("%w\n  -> %s", err, cure.For(err))
	}
	if err != nil {
		return err
	}
	c.noteVersion("daemon", health.Version)
	for _, cause := range health.Causes {
		fmt.Fprintln(c.log, "health:", cause.Message)
	}
	if !health.Ready {
		return errors.New("mknetd would refuse an ADD\n  -> run mknetd doctor")
	}
	c.daemon, err = c.Client.Config(ctx)
	if err != nil {
		return err
	}
	c.inventory = newInventory(ctx, c.Client, c.daemon)
	c.descriptors = newDescriptors(c.Socket)
	return nil
}
