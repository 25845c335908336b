package netlab

import (
	"fmt"
	"os"
)

// kernelDefaults has the settings of net.ipv4.conf that distributions and Docker change, for "all" and for "default".
var kernelDefaults = []struct{ name, all, newLinks string }{
	{"forwarding", "0", "0"}, // first, because it also sets accept_redirects
	{"rp_filter", "0", "0"},
	{"promote_secondaries", "0", "0"},
	{"route_localnet", "0", "0"},
	{"src_valid_mark", "0", "0"},
	{"arp_ignore", "0", "0"},
	{"arp_announce", "0", "0"},
	{"accept_source_route", "0", "1"},
	{"accept_redirects", "1", "1"},
	{"send_redirects", "1", "1"},
}

// resetSysctls gives this thread's new network namespace the kernel's defaults. Linux has copied the IPv4 settings of
// the machine into it, see devconf_inherit_init_net in Documentation/admin-guide/sysctl/net.rst.
func resetSysctls() error {
	for _, setting := range kernelDefaults {
		for link, value := range map[string]string{"all": setting.all, "default": setting.newLinks} {
			if err := os.WriteFile("/proc/sys/net/ipv4/conf/"+link+"/"+setting.name, []byte(value), 0); err != nil {
				return fmt.Errorf("reset the settings of a new namespace: %w", err)
			}
		}
	}
	return nil
}
