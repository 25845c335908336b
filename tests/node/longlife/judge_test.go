package longlife

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// reportDelay is longer than the time for which mknetd collects the kernel's reports.
const reportDelay = 400 * time.Millisecond

// audit returns after an audit of the shared objects that has begun after the call. The endpoints follow it.
func (h *host) audit() {
	h.t.Helper()
	time.Sleep(reportDelay)
	const audits = "mknet_audit_duration_seconds_count"
	for range 2 { // the first may be under way
		before := h.Metric(h.t, audits)
		h.AskForAudit(h.t)
		netlab.Eventually(h.t, node.Patience, func() error {
			if h.Metric(h.t, audits) == before {
				return errors.New("no audit has run")
			}
			return nil
		})
	}
}

// judge compares each endpoint's health with its real traffic. Traffic comes first, because doctor makes mknetd read
// the kernel, and could so correct a cache.
func (h *host) judge() {
	h.t.Helper()
	h.t.Log("audit")
	h.audit()
	for _, m := range h.members {
		h.awaitVerdict(m)
	}
	var healthy []*member
	for _, m := range h.members {
		if h.awaitCheck(m) {
			healthy = append(healthy, m)
		} else {
			h.wantNamed(m)
		}
	}
	children := slices.DeleteFunc(slices.Clone(healthy), func(m *member) bool { return m.pool != h.children })
	for _, m := range healthy {
		h.peers.tryGuards(m, children)
		h.awaitVerdict(m) // these packets follow the forbidden ones
	}
	h.peers.wantEmptyTraps()
}

// rightlyDegraded reports whether mknetd calls the member degraded, after an accident that it cannot repair.
func (h *host) rightlyDegraded(m *member) bool {
	return (m.unread || m.displaced()) && len(h.Endpoint(h.t, m.Endpoint.Generation).Degraded) > 0
}

func (h *host) awaitVerdict(m *member) {
	h.t.Helper()
	netlab.Eventually(h.t, node.Patience/2, func() error {
		if h.rightlyDegraded(m) {
			return nil
		}
		return h.peers.carries(m)
	})
}

// awaitCheck waits until the member's repair has ended, and reports whether it is healthy.
func (h *host) awaitCheck(m *member) (healthy bool) {
	h.t.Helper()
	netlab.Eventually(h.t, node.Patience/2, func() error {
		healthy = !h.rightlyDegraded(m)
		if !healthy {
			return nil
		}
		return m.CNI(h.t, h.Node, "CHECK")
	})
	return healthy
}

func (h *host) wantNamed(m *member) {
	h.t.Helper()
	name := m.Endpoint.ContainerID
	if m.unread { // the name was in the record
		name = m.Endpoint.Generation.String()
	}
	netlab.Contains(h.t, strings.Join(h.Doctor(h.t, "health", "objects"), "\n"), name)
}

// objects lists the host's rules and routes, the links of endpoints, and the records. Rules keep their order.
func (h *host) objects() []string {
	rules := h.lines(nil, "for t in raw security nat filter; do iptables -w -t $t -S; ip6tables -w -t $t -S; done", "MK|mknet")
	chain := func(rule string) string { return strings.Fields(rule)[1] }
	slices.SortStableFunc(rules, func(a, b string) int { return strings.Compare(chain(a), chain(b)) })
	rest := h.lines(nil, "ip -o link; ip route show table all; ip rule; ip -6 rule; ls "+h.Dir+"/state/endpoints",
		`mkv|lxc|172\.30\.|198\.19\.|10\.91\.|fd00:|json`)
	slices.Sort(rest)
	return append(rules, rest...)
}

// wantEmpty demands the host as it was before the first ADD.
func (h *host) wantEmpty() {
	h.t.Helper()
	h.audit()
	netlab.Eventually(h.t, node.Patience/6, func() error {
		now := h.objects()
		if slices.Equal(now, h.empty) {
			return nil
		}
		file := func(lines []string) string { return netlab.WriteFile(h.t, strings.Join(lines, "\n")) }
		difference, _ := netlab.Try("diff", file(h.empty), file(now))
		return fmt.Errorf("the empty host has changed:\n%s", difference)
	})
	ofEndpoint := regexp.MustCompile(`(?m)^[^=]*src=(172\.30|10\.91|fd00:).*`)
	if flows := ofEndpoint.FindAllString(netlab.Run(h.t, "conntrack", "-L"), -1); flows != nil {
		h.t.Errorf("conntrack has flows of deleted endpoints:\n%s", strings.Join(flows, "\n"))
	}
	h.peers.wantEmptyTraps()
	h.AwaitRepair(h.t)
	h.DoctorSilent(h.t)
}
