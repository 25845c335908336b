package docker

import (
	"encoding/json"
	"testing"

	"mknet/mknetd/internal/optional/containers/wanted"
	"mknet/spec/api"
)

func TestOptionsOfAContainer(t *testing.T) {
	for _, c := range []struct {
		key, value string
		refused    bool
	}{
		{"ifname", `"eth0"`, false},
		{"ifname", `"../all"`, true},
		{"macaddress", `"AgAAAAAJ"`, false},
		{"exposedports", `[{"Proto": 6, "Port": 80}]`, false},
		{"sysctls", `"net.ipv4.conf.IFNAME.rp_filter=1,net.ipv6.conf.IFNAME.accept_ra=0"`, false},
		{"sysctls", `"net.ipv4.conf.IFNAME.rp_filter=1,net.ipv6.conf.ifname.disable_ipv6=1"`, true},
	} {
		m := wanted.Member{IPAM6: new(api.IPAMResult)}
		err := setDockerOptions(&m, map[string]json.RawMessage{wanted.DockerOption + "endpoint." + c.key: []byte(c.value)})
		if err != nil || (m.Refusals() != nil) != c.refused || (len(m.Unmet) > 0) != c.refused {
			t.Errorf("%s=%s: got %v, %v; want refused: %t", c.key, c.value, m.Unmet, err, c.refused)
		}
	}
}
