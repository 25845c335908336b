package docker

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/spec/endpoint"
)

// setDockerOptions reads a container's own options for one network. Set the addresses first.
func setDockerOptions(m *wanted.Member, options map[string]json.RawMessage) error {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		var value string
		err := json.Unmarshal(options[key], &value)
		switch {
		case !strings.HasPrefix(key, "com.docker."):
			if err != nil {
				return fmt.Errorf("option %.80q: %w", key, err)
			}
			m.Options[key] = value
		case value == "", key == wanted.DockerOption+"endpoint.macaddress": // of dockerd's own options, only this is text
		case key == wanted.DockerOption+"endpoint.ifname":
			setLinkName(m, value)
		case key == wanted.DockerOption+"endpoint.sysctls":
			checkSysctls(m, value)
		default: // a bridge does not refuse it either
			m.Ignore(fmt.Sprintf("option %.80q", key), "leave it out, or move it to the network's options")
		}
	}
	return nil
}

func setLinkName(m *wanted.Member, name string) {
	if err := endpoint.ValidateIfName(name); err != nil {
		m.Refuse("interface_name", fmt.Sprintf("choose another name (%v)", err))
		return
	}
	m.IfName = name
}

// checkSysctls refuses those that links.PlanFor would overwrite. dockerd sets the others.
func checkSysctls(m *wanted.Member, list string) {
	planned := map[string]string{"disable_ipv6": "1"}
	if m.IPAM6 != nil {
		planned = map[string]string{"disable_ipv6": "0", "accept_ra": "0", "addr_gen_mode": "0", "keep_addr_on_down": "1"}
	}
	for sysctl := range strings.SplitSeq(list, ",") {
		key, value, _ := strings.Cut(sysctl, "=")
		want, isPlanned := planned[key[strings.LastIndex(key, ".")+1:]]
		if isPlanned && strings.TrimSpace(value) != want {
			m.Refuse(fmt.Sprintf("sysctl %.80q", sysctl),
				"mknet sets up the link's IPv6, so leave it out, and turn IPv6 on or off for the network")
		}
	}
}
