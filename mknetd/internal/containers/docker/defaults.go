package docker

import (
	"fmt"
	"maps"
	"os"
	"strconv"
	"strings"

	"mknet/mknetd/internal/containers/wanted"
)

// withBridgeDefaults adds those default-network-opts of dockerd's bridges without which a new network would be
// more open than a bridge, or lose its large packets. dockerd passes them only to the driver that they name.
func withBridgeDefaults(options, defaults map[string]string) map[string]string {
	all := map[string]string{}
	for _, key := range []string{wanted.BindingOption, wanted.BridgeOption + "enable_icc", wanted.MtuOption} {
		if value, given := defaults[key]; given {
			all[key] = value
		}
	}
	if _, given := options["mtu"]; given {
		delete(all, wanted.MtuOption)
	}
	maps.Copy(all, options)
	return all
}

// bridgeDefaults reads dockerd's file and flags, because its API does not tell them.
func bridgeDefaults(args []string) map[string]string {
	path := "/etc/docker/daemon.json"
	for _, value := range flagValues(args, "--config-file") {
		path = value
	}
	var file struct {
		Defaults struct{ Bridge map[string]string } `json:"default-network-opts"`
	}
	_ = readJSON(path, &file) // dockerd needs none, and would not have started with a faulty one
	defaults := map[string]string{}
	maps.Copy(defaults, file.Defaults.Bridge)
	for _, text := range flagValues(args, "--default-network-opt") {
		if option, ok := strings.CutPrefix(text, "bridge="); ok {
			key, value, _ := strings.Cut(option, "=")
			defaults[key] = value
		}
	}
	return defaults
}

// dockerdArgs is empty if dockerd has no PID file at the usual place.
func dockerdArgs() []string {
	text, _ := os.ReadFile(dockerPIDFile)
	pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	return strings.FieldsFunc(string(line), func(r rune) bool { return r == 0 })
}

func flagValues(args []string, flag string) (values []string) {
	for i, arg := range args {
		if value, ok := strings.CutPrefix(arg, flag+"="); ok {
			values = append(values, value)
		} else if arg == flag && i+1 < len(args) {
			values = append(values, args[i+1])
		}
	}
	return values
}
