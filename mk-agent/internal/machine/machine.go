// Package machine does the duties of a first process toward its kernel: modules, host name,
// console and power.
package machine

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"unicode"

	"golang.org/x/sys/unix"

	"mknet/mk-agent/internal/cmdline"
	"mknet/mk-agent/internal/mounts"
)

// Role tells whether this process is PID 1, and of what. For the machine's init it also turns
// Ctrl-Alt-Del into SIGINT. That call is the test: it fails in a PID namespace (reboot(2)).
var Role = sync.OnceValue(func() mounts.Role {
	switch {
	case os.Getpid() != 1:
		return mounts.Ordinary
	case unix.Reboot(unix.LINUX_REBOOT_CMD_CAD_OFF) != nil:
		return mounts.NamespaceInit
	}
	return mounts.MachineInit
})

// Exit ends the process. The machine's init powers off instead, because its exit is a kernel panic.
func Exit(status int) {
	if Role() == mounts.MachineInit {
		Flush()
		_ = unix.Reboot(unix.LINUX_REBOOT_CMD_POWER_OFF) // a kernel that cannot power off halts
	}
	os.Exit(status)
}

// Exec replaces PID 1 by another init, which finds Ctrl-Alt-Del as the kernel has set it.
func Exec(path string, args []string) error {
	if Role() == mounts.MachineInit {
		_ = unix.Reboot(unix.LINUX_REBOOT_CMD_CAD_ON) // it has worked in Role
	}
	return unix.Exec(path, append([]string{path}, args...), os.Environ())
}

// LoadModules loads the files of dir in the order of their names. No failure is fatal, because
// an archive has the drivers for several kinds of machine.
func LoadModules(dir string, log *slog.Logger) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("modules not loaded", "err", err)
	}
	text, _ := os.ReadFile("/proc/cmdline") // the agent also works without /proc
	line := cmdline.Parse(string(text))
	var files []string
	for _, entry := range entries {
		files = append(files, entry.Name())
	}
	results := loadAll(files, func(file string) error {
		return loadModule(filepath.Join(dir, file), moduleParameters(line, file))
	})
	for _, file := range files {
		logModule(log, file, moduleParameters(line, file), results[file])
	}
}

// loadAll returns the last result of load for each file. It tries a module with an unknown symbol (ENOENT)
// again after the others, because appended archives do not know each other's numbers.
func loadAll(files []string, load func(file string) error) map[string]error {
	results := map[string]error{}
	for {
		var unresolved []string
		for _, file := range files {
			results[file] = load(file)
			if errors.Is(results[file], unix.ENOENT) {
				unresolved = append(unresolved, file)
			}
		}
		if len(unresolved) == len(files) {
			return results
		}
		files = unresolved
	}
}

// logModule names the likely cause if a module has not loaded.
func logModule(log *slog.Logger, file, parameters string, err error) {
	switch {
	case err == nil, errors.Is(err, unix.EEXIST):
	case errors.Is(err, unix.ENODEV):
		log.Debug("module has no device", "module", file)
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EKEYREJECTED): // kernel/module/signing.c
		log.Warn("module not loaded: the kernel forbids it; under lockdown or sig_enforce, sign it with a trusted key",
			"module", file, "err", err)
	case parameters != "":
		log.Warn("module not loaded: check its parameters, and that the archive is made for this kernel",
			"module", file, "parameters", parameters, "err", err)
	default:
		log.Warn("module not loaded: is the archive made for this kernel?", "module", file, "err", err)
	}
}

// moduleParameters returns the words MODULE.NAME=VALUE of line for a file such as 0001-tun.ko. The kernel
// gives them only to built-in modules, and leaves the others to modprobe.
func moduleParameters(line cmdline.Line, file string) string {
	canonical := func(name string) string { return strings.ReplaceAll(name, "-", "_") }
	module := strings.TrimSuffix(file, ".ko")
	if number, rest, ok := strings.Cut(module, "-"); ok && strings.Trim(number, "0123456789") == "" {
		module = rest
	}
	var words []string
	for _, word := range line.Parameters {
		owner, parameter, ok := strings.Cut(word, ".")
		if !ok || canonical(owner) != canonical(module) {
			continue
		}
		if strings.ContainsFunc(parameter, unicode.IsSpace) {
			parameter = `"` + parameter + `"`
		}
		words = append(words, parameter)
	}
	return strings.Join(words, " ")
}

func loadModule(path, parameters string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	return unix.FinitModule(int(f.Fd()), parameters, 0)
}

// maxHostnameBytes is __NEW_UTS_LEN, linux/utsname.h.
const maxHostnameBytes = 64

// SetHostname does nothing for an empty name, or if this process is not the machine's init.
func SetHostname(name string) error {
	if name == "" || Role() != mounts.MachineInit {
		return nil
	}
	return os.NewSyscallError("sethostname", unix.Sethostname([]byte(name)))
}

// DefaultHostname sets the host name if the kernel has none.
func DefaultHostname(name string) error {
	old, err := os.Hostname()
	if err != nil || (old != "" && old != "(none)") {
		return err
	}
	return unix.Sethostname([]byte(name[:min(len(name), maxHostnameBytes)]))
}
