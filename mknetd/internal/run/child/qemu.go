package child

import (
	"path/filepath"
	"slices"
	"strings"
)

// maxQEMUValueBytes limits -append in a file for -readconfig. QEMU cuts a line after 1023 bytes
// (qemu_config_foreach, util/qemu-config.c).
const maxQEMUValueBytes = 1023 - len(`append = ""`)

func isQEMU(program string) bool {
	name := filepath.Base(program)
	return strings.HasPrefix(name, "qemu-system-") || name == "qemu-kvm" || name == "kvm"
}

// qemuOptions returns the words after QEMU's name, or nothing. QEMU may stand behind a program such
// as taskset. Then an -append must follow, because the name may be the value of a script's option.
func qemuOptions(args []string) []string {
	at := slices.IndexFunc(args, isQEMU)
	if at < 0 {
		return nil
	}
	options := args[at+1:]
	if at > 0 && !hasQEMUOption(options, "append") {
		return nil
	}
	return options
}

func hasQEMUOption(options []string, names ...string) bool {
	return slices.ContainsFunc(options, func(arg string) bool { return isQEMUOption(arg, names...) })
}

// isQEMUOption reports whether arg is one of these options. QEMU takes one dash or two.
func isQEMUOption(arg string, names ...string) bool {
	name, isOption := strings.CutPrefix(arg, "-")
	return isOption && slices.Contains(names, strings.TrimPrefix(name, "-"))
}

// withoutDefaultNIC removes the NIC that QEMU adds unasked. That NIC reaches the internet and the
// host's localhost, past the child's list.
func withoutDefaultNIC(args []string) []string {
	options := qemuOptions(args)
	if len(options) == 0 || hasQEMUOption(options, "nodefaults", "nic", "net", "netdev") {
		return args
	}
	return append(args, "-nic", "none")
}

// ownNIC returns an option by which the user gives QEMU another network, or nothing.
func ownNIC(args []string) string {
	options := qemuOptions(args)
	for i := 0; i+1 < len(options); i++ {
		if isQEMUOption(options[i], "nic", "net", "netdev") && options[i+1] != "none" {
			return options[i]
		}
	}
	return ""
}

// hideAppend replaces each -append of QEMU by a configuration file with the same text, because
// every user of the host can read arguments. That format has no escapes, so some texts stay.
func hideAppend(args []string, files *privateFiles) error {
	var options []int
	for i := 1; i+1 < len(args); i++ {
		if !isQEMUOption(args[i], "append") {
			continue
		}
		text := args[i+1]
		if text == "" || len(text) > maxQEMUValueBytes || strings.ContainsAny(text, "\"\n") {
			return nil
		}
		options = append(options, i)
	}
	for _, i := range options {
		path, err := files.add("[machine]\nappend = \"" + args[i+1] + "\"\n")
		if err != nil {
			return err
		}
		args[i] = "-readconfig"
		args[i+1] = path
	}
	return nil
}
