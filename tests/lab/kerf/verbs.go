package kerf

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/model"
)

// The exit statuses of kerf.
const (
	statusFailed = 1
	statusUsage  = 2
	statusFile   = 3
)

// verb is a command of kerf. An option is its name, then "," and its letter, then "=" if it takes a value.
type verb struct {
	options  string
	instance bool // its argument is an existing instance
	run      func(*invocation)
}

// hasEarlyKerf reports whether kerf boots with the verb exec, and sets no console by itself: up to 0.3.0.
func (h *Host) hasEarlyKerf() bool {
	return slices.Contains([]model.Version{model.MK2, model.PatchedMK2, model.MK3}, h.version)
}

func (h *Host) verbs() map[string]verb {
	start := "start"
	if h.hasEarlyKerf() {
		start = "exec"
	}
	const loadOptions = "kernel,k= initrd,i= cmdline,c= image= entrypoint= rootfs-dir= console="
	return map[string]verb{
		"--version": {"", false, func(c *invocation) { c.say("kerf, a stand-in for that of %s", h.version.Name) }},
		"init":      {"cpus= memory=", false, func(*invocation) {}},
		"create":    {"cpus= memory=", false, func(c *invocation) { h.Create(c.flags.Arg(0)) }},
		"load":      {loadOptions, true, (*invocation).load},
		start:       {"", true, (*invocation).start},
		"kill":      {"force,f", true, (*invocation).kill},
		"unload":    {"", true, (*invocation).unload},
		"show":      {"", true, (*invocation).show},
	}
}

// invocation is one run of kerf.
type invocation struct {
	Reply
	dir      string
	flags    *pflag.FlagSet
	instance *Instance
}

func (h *Host) runKerf(req Request) Reply {
	if len(req.Args) == 0 {
		return Reply{Stderr: "Error: Missing command.\n", Status: statusUsage}
	}
	v, known := h.verbs()[req.Args[0]]
	c := &invocation{dir: req.Dir, flags: newFlags(v.options)}
	err := c.flags.Parse(req.Args[1:])
	c.instance = h.Instance(c.flags.Arg(0))
	switch {
	case !known:
		c.fail(statusUsage, "No such command '%s'.", req.Args[0])
	case err != nil:
		c.fail(statusUsage, "%v", err)
	case c.flags.Changed("help"):
		c.say("%s", c.flags.FlagUsages())
	case c.flags.NArg() > 1:
		c.fail(statusUsage, "Got unexpected extra argument (%s)", c.flags.Arg(1))
	case v.instance && c.instance == nil:
		c.fail(statusFailed, "Instance '%s' not found", c.flags.Arg(0))
	default:
		v.run(c)
	}
	return c.Reply
}

func newFlags(options string) *pflag.FlagSet {
	flags := pflag.NewFlagSet("kerf", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	for option := range strings.FieldsSeq(options + " verbose,v help") {
		names, takesValue := strings.CutSuffix(option, "=")
		name, letter, _ := strings.Cut(names, ",")
		if takesValue {
			flags.StringP(name, letter, "", "")
		} else {
			flags.BoolP(name, letter, false, "")
		}
	}
	return flags
}

func (c *invocation) option(name string) string { return c.flags.Lookup(name).Value.String() }

func (c *invocation) path(option string) string {
	path := c.option(option)
	if path == "" || filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(c.dir, path)
}

func (c *invocation) say(format string, args ...any) { c.Stdout += fmt.Sprintf(format, args...) + "\n" }

func (c *invocation) fail(status int, format string, args ...any) {
	c.Stderr += "Error: " + fmt.Sprintf(format, args...) + "\n"
	c.Status = status
}

// report prints the result of a system call. An error has the form of Python's OSError.
func (c *invocation) report(err error, success, failure string) {
	errno, failed := errors.AsType[unix.Errno](err)
	if !failed {
		c.say("✓ %s successfully", success)
		return
	}
	text := errno.Error()
	c.fail(statusFailed, "%s: [Errno %d] %s", failure, int(errno), strings.ToUpper(text[:1])+text[1:])
}

// change makes a system call, after kerf's own look at the state.
func (c *invocation) change(call, state string, effect func(), success, failure string) {
	if status := c.instance.Status(); status != state {
		c.fail(statusFailed, "Current status: '%s' (expected: '%s')", status, state)
		return
	}
	c.report(c.instance.syscall(call, state, effect), success, failure)
}

func (c *invocation) load() {
	loaded := image{initrd: c.path("initrd"), root: c.path("rootfs-dir")}
	if c.option("kernel") == "" || (loaded.root != "" && c.option("entrypoint") == "") {
		c.fail(statusUsage, "load needs --kernel, and --rootfs-dir needs --entrypoint")
		return
	}
	if name := c.option("image"); name != "" {
		loaded.root = Dir + "/images/" + name
	}
	for _, path := range []string{c.path("kernel"), loaded.initrd, loaded.root} {
		if _, err := os.Stat(path); path != "" && err != nil {
			c.fail(statusFile, "'%s' does not exist", path)
			return
		}
	}
	loaded.cmdline = c.cmdline(loaded.root != "")
	if c.flags.Changed("verbose") {
		c.say("Command line: %s", loaded.cmdline)
	}
	i := c.instance
	err := i.syscall("load", "ready", func() {
		i.image = loaded
		i.setStatusLocked("loaded")
	})
	c.report(err, "Kernel loaded", "kexec_file_load failed")
	if errors.Is(err, unix.EBUSY) { // kerf says that also if only the lock was taken
		c.Stderr += fmt.Sprintf("Note: Instance '%s' already has a kernel loaded.\n", i.Name)
	}
}

// cmdline appends kerf's words to those of the user, also behind a "--". It never adds "rw".
func (c *invocation) cmdline(hasRoot bool) string {
	line := c.option("cmdline")
	console := c.option("console")
	switch {
	case c.instance.host.hasEarlyKerf():
	case strings.Contains(" "+line, " console="):
		console = ""
	default:
		console = cmp.Or(console, "mktty0")
	}
	if hasRoot {
		line += " " + daxfsRoot + " init=/init kerf.entrypoint=" + cmp.Or(c.option("entrypoint"), "/bin/sh")
	}
	if console != "" {
		line += " console=" + console
	}
	return strings.TrimSpace(line)
}

func (c *invocation) start() {
	failure := fmt.Sprintf("Failed to start instance '%s'", c.instance.Name)
	if c.instance.host.hasEarlyKerf() {
		failure = "reboot syscall failed"
	}
	c.change("start", "loaded", c.instance.bootLocked, "Boot command executed", failure)
}

func (c *invocation) kill() {
	call := "kill"
	if c.flags.Changed("force") {
		call += " --force"
	}
	cut := func() { c.instance.boot.cutPower() }
	c.change(call, "active", cut, "Shutdown command executed", "reboot syscall failed")
}

func (c *invocation) unload() {
	free := func() { c.instance.setStatusLocked("ready") }
	c.change("unload", "loaded", free, "Kernel unloaded", "kexec_file_unload failed")
}

func (c *invocation) show() {
	i := c.instance
	c.say("Instance: %s\n  ID:              %d\n  Status:          %s", i.Name, i.ID, i.Status())
	if i.Status() == "ready" {
		return
	}
	line := i.Cmdline()
	if i.host.hasEarlyKerf() {
		line = `"` + line + `"` // as in /proc/kimage
	}
	c.say("\n  Kernel Image:\n    Cmdline         %s", line)
}
