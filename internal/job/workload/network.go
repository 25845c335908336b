package workload

import (
	"fmt"

	"mknet/internal/linux/procsys"
)

// AllowWithoutCapabilities lets the command ping and listen on any port, as in a container.
func AllowWithoutCapabilities(group uint32) {
	sysctls := map[string]string{
		"ping_group_range":           fmt.Sprint(group, group),
		"ip_unprivileged_port_start": "0",
	}
	for name, value := range sysctls {
		_ = procsys.Write("net/ipv4/"+name, value) // most commands need neither
	}
}
