package kerf

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"
)

// The exit statuses of kerf.
const (
	statusFailed = 1
	statusUsage  = 2
	statusFile   = 3
)

// verb is a command of the mock.
type verb struct {
	about    string
	options  []option
	instance bool // its argument is an existing instance
	run      func(*invocation)
}

// verbs returns the commands of the host's release.
func (h *Host) verbs() map[string]verb {
	pool := options("-c, --cpus TEXT", "-m, --memory TEXT")
	create := slices.Clone(pool)
	load := options("-k, --kernel TEXT", "-i, --initrd TEXT", "-c, --cmdline TEXT", "--id INTEGER", "--image TEXT",
		"--entrypoint TEXT", "--rootfs-dir TEXT")
	start := options("--id INTEGER")
	boot := options("--ip TEXT", "--gateway TEXT", "--netmask TEXT", "--nic TEXT", "--hostname TEXT", "--console TEXT")
	startVerb := "exec"
	if h.Release >= MK4 {
		startVerb = "start"
		boot[len(boot)-1].fallback = h.Release.Console()
	}
	if h.Release >= MK6 {
		create = append(create, options("--static")...)
		start = slices.Concat(start, boot, options("-a, --attach", "--lockdown [integrity|confidentiality]",
			"--deny TEXT", "--entrypoint TEXT", "--append TEXT"))
	} else {
		load = append(load, boot...)
		start = append(start, options("--console")...)
	}
	if h.Release >= MK7 {
		create = append(create, options("--cores INTEGER", "--virtio TEXT")...)
		load = append(load, options("--qcow2 TEXT")...)
	}
	return map[string]verb{
		"--version": {"", nil, false, func(c *invocation) { c.say("kerf, version %s", h.Release) }},
		"init":      {"Make the pool.", pool, false, (*invocation).init},
		"create":    {"Make an instance.", create, false, (*invocation).create},
		"delete":    {"Remove an instance.", nil, true, (*invocation).delete},
		"load":      {"Load a kernel. It does not take\n  --lockdown.", load, true, (*invocation).load},
		startVerb:   {"Boot the kernel.\n\n  --qcow2 is an option of load.", start, true, (*invocation).start},
		"kill":      {"Halt the kernel.", options("-f, --force"), true, (*invocation).kill},
		"unload":    {"Unload the kernel.", nil, true, (*invocation).unload},
		"show":      {"Show an instance.", nil, true, (*invocation).show},
	}
}

// invocation is one run of the mock.
type invocation struct {
	Request
	Reply
	host     *Host
	flags    *pflag.FlagSet
	instance *Instance
}

func (h *Host) runKerf(req Request) Reply {
	if len(req.Args) == 0 {
		return Reply{Stderr: "Error: Missing command.\n", Status: statusUsage}
	}
	v, known := h.verbs()[req.Args[0]]
	v.options = slices.Concat(v.options, options("-v, --verbose", "--help"))
	c := &invocation{Request: req, host: h, flags: newFlags(v.options)}
	err := c.flags.Parse(req.Args[1:])
	unknown, isUnknown := errors.AsType[*pflag.NotExistError](err)
	c.instance = h.Instance(c.flags.Arg(0))
	switch {
	case !known:
		c.fail(statusUsage, "No such command '%s'.", req.Args[0])
	case isUnknown:
		c.fail(statusUsage, "No such option: --%s", unknown.GetSpecifiedName())
	case err != nil:
		c.fail(statusUsage, "%v", err)
	case c.has("help"):
		c.Stdout = help(req.Args[0], v)
	case c.flags.NArg() > 1:
		c.fail(statusUsage, "Got unexpected extra argument (%s)", c.flags.Arg(1))
	case v.instance && c.instance == nil:
		c.fail(statusFailed, "Instance '%s' not found", c.flags.Arg(0))
	default:
		v.run(c)
	}
	return c.Reply
}

func (c *invocation) has(option string) bool { return c.flags.Changed(option) }

// option returns an option's value. It is empty if this verb or release has no such option.
func (c *invocation) option(name string) string {
	value, _ := c.flags.GetString(name)
	return value
}

func (c *invocation) path(option string) string {
	path := c.option(option)
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(c.Dir, path)
}

func (c *invocation) say(format string, args ...any) { c.Stdout += fmt.Sprintf(format, args...) + "\n" }

func (c *invocation) fail(status int, format string, args ...any) {
	c.Stderr += "Error: " + fmt.Sprintf(format, args...) + "\n"
	c.Status = status
}

// call calls the kernel for the instance. It prints an error in the form of Python's OSError.
func (c *invocation) call(call Call, failure string) (string, unix.Errno) {
	if c.instance != nil {
		call.ID = c.instance.ID
	}
	result := c.host.answer(call)
	if result.Errno != 0 {
		text := result.Errno.Error()
		c.fail(statusFailed, "%s: [Errno %d] %s", failure, int(result.Errno), strings.ToUpper(text[:1])+text[1:])
	}
	return result.Text, result.Errno
}

// expect is kerf's own look at the state, before a call.
func (c *invocation) expect(states ...string) bool {
	status := c.instance.Status()
	if !slices.Contains(states, status) {
		c.fail(statusFailed, "Current status: '%s' (expected: '%s')", status, states[0])
	}
	return c.Status == 0
}
