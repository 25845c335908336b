package kerf

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// RecordsDir has kerf's record of each loaded kernel, as ID.json.
const RecordsDir = "/run/kerf/instances"

// haltPatience is how long kill waits, since 0.6.0.
const haltPatience = 30 * time.Second

func (c *invocation) load() {
	call := Call{Name: "load", Initrd: c.path("initrd"), Root: c.path("rootfs-dir")}
	if c.option("kernel") == "" || (call.Root != "" && c.option("entrypoint") == "") {
		c.fail(statusUsage, "load needs --kernel, and --rootfs-dir needs --entrypoint")
		return
	}
	if name := c.option("image"); name != "" {
		call.Root = Dir + "/images/" + name
	}
	if c.has("qcow2") || (call.Root == "" && c.has("entrypoint")) {
		c.fail(statusUsage, "--entrypoint needs a root, and the mock does not play --qcow2")
		return
	}
	if c.host.Release >= MK7 && c.instance.Status() != "ready" {
		c.fail(statusFailed, "Instance '%s' already has a kernel loaded.", c.instance.Name)
		return
	}
	for _, path := range []string{c.path("kernel"), call.Initrd, call.Root} {
		if _, err := os.Stat(path); path != "" && err != nil {
			c.fail(statusFile, "'%s' does not exist", path)
			return
		}
	}
	call.Cmdline = c.option("cmdline")
	if call.Root != "" { // kerf never adds "rw"
		entrypoint := cmp.Or(c.option("entrypoint"), "/bin/sh")
		call.Cmdline += " " + daxfsRoot + " init=" + kerfInit + " kerf.entrypoint=" + entrypoint
	}
	call.Cmdline = c.withBootOptions(call.Cmdline)
	switch _, errno := c.call(call, "kexec_file_load failed"); {
	case errno == 0:
		c.say("✓ Kernel loaded successfully")
		c.writeRecord(map[string]any{})
	case errno != unix.EBUSY:
	case c.host.Release < MK6 || c.instance.Status() != "ready": // older ones say so also if only the lock was taken
		c.Stderr += fmt.Sprintf("Note: Instance '%s' already has a kernel loaded.\n", c.instance.Name)
	default:
		c.Stderr += fmt.Sprintf("Note: The kernel was busy with instance '%s'.\n", c.instance.Name)
	}
}

// withBootOptions appends the words for this verb's options, also behind a "--" of the user.
func (c *invocation) withBootOptions(line string) string {
	if words := c.option("append"); words != "" {
		line += " " + words
	}
	switch address := c.option("ip"); address {
	case "":
	case "dhcp":
		line += " ip=dhcp"
	default:
		line += fmt.Sprintf(" ip=%s::%s:%s:%s:%s:off", address, c.option("gateway"),
			cmp.Or(c.option("netmask"), "255.255.255.0"), c.option("hostname"), c.option("nic"))
	}
	hasConsole := c.host.Release >= MK4 && strings.Contains(" "+line, " console=")
	if console := c.option("console"); console != "" && !hasConsole {
		line += " console=" + console
	}
	if level := c.option("lockdown"); level != "" {
		line += " lockdown=" + level
	}
	line = strings.TrimSpace(line)
	if c.has("verbose") {
		c.say("Command line: %s", line)
	}
	return line
}

func (c *invocation) start() {
	call := Call{Name: "start"}
	failure := "reboot syscall failed"
	if c.host.Release >= MK6 {
		failure = fmt.Sprintf("Failed to start instance '%s'", c.instance.Name)
		line, errno := c.call(Call{Name: "cmdline"}, failure)
		if errno != 0 {
			return
		}
		call.Cmdline = c.withBootOptions(line)
	} else if !c.expect("loaded") {
		return
	}
	if _, errno := c.call(call, failure); errno != 0 {
		return
	}
	c.say("✓ Boot command executed successfully")
	if c.host.Release >= MK6 {
		c.writeRecord(map[string]any{"last_run": map[string]string{"cmdline": call.Cmdline}})
	}
}

func (c *invocation) kill() {
	call := Call{Name: "kill"}
	states := []string{"active"}
	if c.has("force") {
		call.Name += " --force"
		states = append(states, "loaded")
	}
	if c.host.Release >= MK6 {
		call.Wait = haltPatience
		states = append(states, "starting")
	}
	if !c.expect(states...) {
		return
	}
	if _, errno := c.call(call, "Failed to shut down instance"); errno == 0 {
		c.say("✓ Shutdown command executed successfully")
	}
}

func (c *invocation) unload() {
	if c.host.Release < MK6 && !c.expect("loaded") {
		return
	}
	if _, errno := c.call(Call{Name: "unload"}, "Unloading failed"); errno == 0 {
		c.say("✓ Kernel unloaded successfully")
		c.host.check(os.RemoveAll(c.recordPath()))
	}
}

func (c *invocation) recordPath() string { return fmt.Sprintf("%s/%d.json", RecordsDir, c.instance.ID) }

// writeRecord replaces the instance's record by a new file, whose mode follows the umask of kerf's caller.
func (c *invocation) writeRecord(record map[string]any) {
	text, err := json.Marshal(record)
	c.host.check(err)
	next := c.recordPath() + ".tmp"
	c.host.check(os.MkdirAll(RecordsDir, 0o777&^c.Umask))
	c.host.check(os.WriteFile(next, text, 0o600))
	c.host.check(os.Chmod(next, 0o666&^c.Umask))
	c.host.check(os.Rename(next, c.recordPath()))
}
