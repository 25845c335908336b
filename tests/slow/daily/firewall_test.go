package daily

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// Traffic shapers and hosts with several uplinks set and compare the whole mark.
func administratorMarks(t *testing.T, h *host) {
	t.Cleanup(func() { sh(t, nil, "nft delete table ip marks") })
	netlab.Run(t, "nft", inFamily(`table ip marks {
		chain first { type filter hook prerouting priority mangle; meta mark set 7; }
		chain last { type filter hook postrouting priority mangle; oifname up0 meta mark != 7 drop; meta mark set 8; }
	}`))
	if got := query(t, h.peer.Namespace, 0, family.Internet, "?"); !isFrom(got, family.Host) {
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
		{"pool denied", forward + "ip saddr " + first.prefix() + " reject; }", false},
		{"pool accepted", "chain pods { ip saddr " + first.prefix() + " accept; }; " + strict + "jump pods; }", true},
		{"verdict map", strict + "tcp dport vmap { 80: accept }; }", true},
		{"sets that miss", forward + "policy drop; ct state vmap { established: accept, invalid: drop }; ct state { established, related } accept; " +
			"ct status dnat accept; iif lo accept; ip protocol icmp accept; iifname { docker0, virbr0 } accept; ip saddr { 10.0.0.0/16, 10.92.0.0/16 } accept; }", false},
		{"pool in a set", strict + "ip saddr { 10.0.0.0/16, " + first.prefix() + " } accept; }", true},
		{"pool outside a set", strict + "ip saddr != { 10.0.0.0/16, 10.92.0.0/16 } accept; }", true},
		{"set of all addresses", "set everybody { type ipv4_addr; flags interval; elements = { 0.0.0.0/0 }; }; " + strict + "ip saddr @everybody accept; }", true},
		{"set of pairs", strict + "ip saddr . tcp dport { " + h.peer.addr + " . 80 } accept; }", true},
		{"pool in a range", strict + "ip saddr 10.90.0.3-10.91.7.7 accept; }", true},
		{"map leads to an accept", "chain pods { accept; }; " + strict + "ip saddr vmap { " + first.prefix() + ": jump pods }; }", true},
		{"link accepted", strict + "iif " + h.peer.hostLink + " accept; }", true},
		{"one port denied", forward + "tcp dport 25 drop; }", true},
		{"dormant", "flags dormant; " + strict + "}", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			netlab.Run(t, "nft", "table inet own { "+c.table+"; }")
			defer sh(t, nil, "nft delete table inet own")
			if c.open {
				netlab.MustConnect(t, h.peer.Namespace, netlab.At(family.Internet, 80))
			} else {
				netlab.MustNotConnect(t, h.peer.Namespace, netlab.At(family.Internet, 80))
			}
			if h.mknet == nil {
				return
			}
			// These tables accept only this pod in IPv4, so doctor is right to name a new endpoint.
			found := strings.Join(h.mknet.Doctor(t, "nftables"), "\n")
			if namesPod := found != "" && !strings.Contains(found, "probe of a new endpoint"); namesPod == c.open {
				t.Errorf("the pod connects: %v, and doctor finds %q", c.open, found)
			}
		})
	}
}

// A file for nft may name its table and chain as iptables does.
func nativeDeny(t *testing.T, h *host) {
	sh(t, nil, "iptables -P FORWARD ACCEPT; nft insert rule ip filter FORWARD ip saddr "+first.prefix()+" ct state new drop")
	defer sh(t, nil, "nft delete rule ip filter FORWARD handle $(nft -a list chain ip filter FORWARD | sed -n 's/.*ct state new drop # handle //p')")
	netlab.MustNotConnect(t, h.peer.Namespace, netlab.At(family.Internet, 80))
	if h.mknet != nil {
		h.mknet.DoctorNames(t, "filter FORWARD") // as a chain of nft, if this iptables cannot print the rule
	}
}

// The administrator gives pods a source address of their own.
func administratorTranslates(t *testing.T, h *host) {
	source := inFamily("198.51.100.77")
	rule := " POSTROUTING -s " + first.prefix() + " -o up0 -j SNAT --to-source " + source
	sh(t, nil, "ip addr add 198.51.100.77/24 dev up0; iptables -t nat -I"+rule)
	defer sh(t, nil, "iptables -t nat -D"+rule+"; ip addr del "+source+family.Pick("/24", "/64")+" dev up0")
	if got := query(t, h.pod(t).Namespace, 0, family.Internet, "?"); !isFrom(got, source) {
		t.Errorf("the server sees the source %s", got)
	}
}
