package docker

import (
	"os"
	"strings"
	"testing"

	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
)

func TestPortsOfADockerdWithoutIPTables(t *testing.T) {
	for _, c := range []struct {
		name, file, flags, hostIP, want string
		dualStack                       bool
	}{
		{name: "defaults", dualStack: true},
		{name: "file", file: `{"iptables": false}`, want: noIPTables},
		{name: "byte order mark", file: "\uFEFF" + `{"iptables": false}`, want: noIPTables},
		{name: "flag", flags: "--iptables=0", hostIP: "192.0.2.1", want: noIPTables},
		{name: "the last flag wins", flags: "--iptables=false --iptables --debug"},
		{name: "loopback", flags: "--iptables=false", hostIP: "127.0.0.1"},
		{name: "port of IPv6", flags: "--iptables=false", hostIP: "::", dualStack: true},
		{name: "ip6tables", file: `{"ip6tables": false}`, dualStack: true, want: noIP6Tables},
		{name: "network without IPv6", flags: "--ip6tables=false"},
		{name: "port of IPv4", flags: "--ip6tables=false", hostIP: "0.0.0.0", dualStack: true},
	} {
		dir := t.TempDir()
		if err := os.WriteFile(dir+"/own.json", []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		m := wanted.Member{Ports: []published.Port{{HostIP: c.hostIP, HostPort: 8080, ContainerPort: 80, Protocol: "tcp"}}}
		if c.dualStack {
			m.IPAM6 = new(api.IPAMResult)
		}
		settingsOf(strings.Fields("dockerd --config-file own.json "+c.flags), dir).refuseOpenPort(&m)
		var got string
		for _, u := range m.Unmet {
			got += u.Setting
		}
		if got != c.want {
			t.Errorf("%s: refused for %q, want %q", c.name, got, c.want)
		}
	}
}
