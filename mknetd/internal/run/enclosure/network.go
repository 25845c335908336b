package enclosure

import (
	"fmt"
	"os"
)

// allowWithoutCapabilities lets the command ping and listen on any port, as in a container.
func allowWithoutCapabilities(group uint32) {
	sysctls := map[string]string{
		"ping_group_range":           fmt.Sprint(group, group),
		"ip_unprivileged_port_start": "0",
	}
	for name, value := range sysctls {
		_ = os.WriteFile("/proc/sys/net/ipv4/"+name, []byte(value), 0) // most commands need neither
	}
}
