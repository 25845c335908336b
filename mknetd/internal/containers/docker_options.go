package containers

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"mknet/spec/endpoint"
)

// setDockerOptions reads a container's own options for one network. Set the addresses first.
func (m *member) setDockerOptions(options map[string]json.RawMessage) error {
	for _, key := range slices.Sorted(maps.Keys(options)) {
		var value string
		err := json.Unmarshal(options[key], &value)
		switch {
		case !strings.HasPrefix(key, "com.docker."):
			if err != nil {
				return fmt.Errorf("option %.80q: %w", key, err)
			}
			m.Options[key] = value
		case value == "", key == dockerOption+"endpoint.macaddress": // of dockerd's own options, only this is text
		case key == dockerOption+"endpoint.ifname":
			m.setLinkName(value)
		case key == dockerOption+"endpoint.sysctls":
			m.checkSysctls(value)
		default: // a bridge does not refuse it either
			m.ignore(fmt.Sprintf("option %.80q", key), "leave it out, or move it to the network's options")
		}
	}
	return nil
}

func (m *member) setLinkName(name string) {
	if err := endpoint.ValidateIfName(name); err != nil {
		m.refuse("interface_name", fmt.Sprintf("choose another name (%v)", err))
		return
	}
	m.IfName = name
}

// checkSysctls refuses those that links.PlanFor would overwrite. dockerd sets the others.
func (m *member) checkSysctls(list string) {
	planned := map[string]string{"disable_ipv6": "1"}
	if m.IPAM6 != nil {
		planned = map[string]string{"disable_ipv6": "0", "accept_ra": "0", "addr_gen_mode": "0", "keep_addr_on_down": "1"}
	}
	for sysctl := range strings.SplitSeq(list, ",") {
		key, value, _ := strings.Cut(sysctl, "=")
		want, isPlanned := planned[key[strings.LastIndex(key, ".")+1:]]
		if isPlanned && strings.TrimSpace(value) != want {
			m.refuse(fmt.Sprintf("sysctl %.80q", sysctl),
				"mknet sets up the link's IPv6, so leave it out, and turn IPv6 on or off for the network")
		}
	}
}
