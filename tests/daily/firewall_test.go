package daily

import (
	"strings"
	"testing"

	"mknet/tests/netlab"
)

// Traffic shapers and hosts with several uplinks set and compare the whole mark.
func administratorMarks(t *testing.T, h *host) {
	t.Cleanup(func() { sh(t, nil, "nft delete table ip marks") })
	netlab.Run(t, "nft", `table ip marks {
		chain first { type filter hook prerouting priority mangle; meta mark set 7; }
		chain last { type filter hook postrouting priority mangle; oifname up0 meta mark != 7 drop; meta mark set 8; }
	}`)
	if got := query(t, h.peer.Namespace, 0, netlab.InternetAddr, "?"); !strings.HasPrefix(got, netlab.HostAddr+":") {
		t.Errorf("the server sees the source %s", got)
	}
}

// No accept of a plugin helps against a chain in another table. doctor must agree with the kernel.
func nativeFirewall(t *testing.T, h *host) {
	const forward = "chain forward { type filter hook forward priority 0; "
	const strict = forward + "policy drop; ct state established,related accept; "
	for _, c := range []struct {
		name, table string
		open        bool
	}{
		{"Debian's default", forward + "}", true},
		{"policy drop", strict + "iifname docker0 accept; ip saddr 10.91.1.0/25 accept; }", false},
		{"last rule rejects", "chain zone { meta l4proto icmp accept; }; " + forward + "jump zone; counter reject; }", false},
		{"pool denied", forward + "ip saddr " + first.subnet + " reject; }", false},
		{"pool accepted", "chain pods { ip saddr " + first.subnet + " accept; }; " + strict + "jump pods; }", true},
		{"verdict map", strict + "tcp dport vmap { 80: accept }; }", true},
		{"one port denied", forward + "tcp dport 25 drop; }", true},
		{"dormant", "flags dormant; " + strict + "}", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			netlab.Run(t, "nft", "table inet own { "+c.table+"; }")
			defer sh(t, nil, "nft delete table inet own")
			if c.open {
				netlab.MustConnect(t, h.peer.Namespace, netlab.InternetAddr+":80")
			} else {
				netlab.MustNotConnect(t, h.peer.Namespace, netlab.InternetAddr+":80")
			}
			if h.mknet == nil {
				return
			}
			if found := strings.Join(h.mknet.Doctor(t, "nftables"), "\n"); strings.Contains(found, "nft list chain inet own forward") == c.open {
				t.Errorf("the pod connects: %v, and doctor finds %q", c.open, found)
			}
		})
	}
}
