// Package metrics exports Prometheus metrics of mknetd and serves health and readiness.
// It defines names, labels and their limits (docs/reference/metrics.md); the engine and the API
// server provide the values. A scrape never waits for kernel work.
package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"
)

// Kinds of metrics, as in the Prometheus text format.
const (
	Gauge     = "gauge"
	Counter   = "counter"
	Histogram = "histogram"
	Summary   = "summary"
)

type Metric struct {
	Name   string
	Kind   string
	Labels []string
	Help   string
	Bound  string // limits for the number of series; empty: one
}

// Table lists all metrics of mknetd, sorted by name. The Go runtime and the process
// have more (go_..., process_...). A test compares the table with docs/reference/metrics.md and
// with the exported metrics.
var Table = []Metric{
	{"mknet_api_call_duration_seconds", Histogram, []string{"route"}, "Duration of API calls, including time in the queue. Streams do not count.", "route: about 25, buckets: 8"},
	{"mknet_api_calls_total", Counter, []string{"route", "code"}, "Answered calls by route and error code (OK: no error).", "route: about 25, code: 11"},
	{"mknet_audit_duration_seconds", Summary, nil, "Duration of a resync of the firewall and other shared objects.", ""},
	{"mknet_audit_failures_total", Counter, nil, "Failed resyncs of the shared objects.", ""},
	{"mknet_audit_last_success_timestamp_seconds", Gauge, nil, "Time of the last successful resync. Absent before the first one.", ""},
	{"mknet_audit_oldest_check_age_seconds", Gauge, nil, "Longest time since the resync of a READY endpoint. With over 32 endpoints it reaches three times the auditInterval, and with over 145 it grows further.", ""},
	{"mknet_bound_endpoints", Gauge, nil, "READY endpoints that are bound to a child.", ""},
	{"mknet_build_info", Gauge, []string{"version", "firewall"}, "Always 1; the labels have mknetd's version and the iptables flavour.", ""},
	{"mknet_conntrack_entries", Gauge, nil, "Entries in the host's conntrack table, of all programs.", ""},
	{"mknet_conntrack_evicted_entries_total", Counter, []string{"kind"}, "Conntrack entries that mknetd evicted: idle (finished or silent flows) or excess (flows beyond a quota).", "2"},
	{"mknet_conntrack_limit_entries", Gauge, nil, "Size of the conntrack table. If it is full, new connections fail.", ""},
	{"mknet_connections_largest_share_ratio", Gauge, nil, "Fill level of the fullest quota of conntrack, NAT ports or connectionLimit, at most 30 s old. At 1, that endpoint's new connections fail.", ""},
	{"mknet_datapath_bytes_total", Counter, []string{"outcome"}, "Bytes of the frames in mknet_datapath_packets_total, with Ethernet headers.", "outcome: 16"},
	{"mknet_datapath_packets_total", Counter, []string{"outcome"}, "Frames on the links of endpoints, before netfilter and limits can drop them. A GSO frame counts once. docs/reference/diagnosis.md explains the outcomes.", "outcome: 16"},
	{"mknet_deferred_del_oldest_age_seconds", Gauge, nil, "Age of the oldest deferred DEL; 0 if there is none.", ""},
	{"mknet_deferred_dels", Gauge, nil, "DELs in the queue of mk-cni.", ""},
	{"mknet_degraded_endpoints", Gauge, []string{"mode"}, "READY endpoints that mknetd could not repair.", "4"},
	{"mknet_dual_stack_endpoints", Gauge, nil, "READY endpoints with an IPv6 address.", ""},
	{"mknet_egress_info", Gauge, []string{"link", "address"}, "Always 1; the labels have the first uplink. Absent if there is none.", ""},
	{"mknet_encryption_peers", Gauge, []string{"state"}, "Other nodes, by the state of the tunnel to them: encrypted, clear (under prefer) or blocked (under require). Absent without kubernetes.encrypt.", "3"},
	{"mknet_endpoints", Gauge, []string{"mode", "state"}, "Endpoints by mode and state.", "12"},
	{"mknet_faults_found_total", Counter, []string{"kind", "by"}, "Differences between kernel objects and their records, each time that check, audit (the resync) or doctor finds one.", "kind: about 25, by: 3"},
	{"mknet_flow_records_lost_total", Counter, nil, "Flow records that did not fit into the kernel's buffer.", ""},
	{"mknet_health_causes", Gauge, []string{"code", "blocks"}, "Reasons why mknetd is not ready or only partly works, from GET /v1/daemon/health.", "code: about 10"},
	{"mknet_ipv6_egress_info", Gauge, []string{"link"}, "Always 1; the label has the uplink for IPv6. Absent if there is none, or if IPv6 is off.", ""},
	{"mknet_log_lines_lost_total", Counter, nil, "Lines that mknetd could not write to its log.", ""},
	{"mknet_offline_endpoints", Gauge, []string{"cause"}, "Bound children that have had no network for 15 s, by cause: shim (dead, paused or missing) or link (the shim does not reach the child). A new child has a minute to boot.", "2"},
	{"mknet_policy_flow_entries", Gauge, nil, "Entries of admitted flows, as last collected (every 30 s); 262,144 fit, two for each flow.", ""},
	{"mknet_policy_flow_largest_share_ratio", Gauge, nil, "Fill level of the fullest TCP quota or hard limit for admitted flows. At 1, replies to that endpoint's new or idle connections may be dropped.", ""},
	{"mknet_policy_flow_overflow_entries", Gauge, nil, "Entries in the overflow table for flows beyond the quotas, two for each flow.", ""},
	{"mknet_neighbour_drops_total", Counter, nil, "Packets that were dropped by the quota of the neighbour table.", ""},
	{"mknet_policy_packets_total", Counter, []string{"reason"}, "Packets of endpoints with policies, by reason. A packet may have several reasons.", "reason: about 15"},
	{"mknet_pool_addresses", Gauge, []string{"pool", "use"}, "Addresses of a pool: used, resting (in quarantine after use) and free.", "pool: at most 65 (the children's is \"\"), use: 3"},
	{"mknet_probe_failed_endpoints", Gauge, []string{"step"}, "READY endpoints whose probe keeps failing, by the step that loses the packet.", "6"},
	{"mknet_pump_bytes_total", Counter, []string{"direction"}, "Bytes of the packets in mknet_pump_packets_total.", "2"},
	{"mknet_pump_dropped_packets_total", Counter, []string{"reason"}, "Packets from children that shims did not deliver. The reason backlog_full counts packets to children.", "reason: at most 65"},
	{"mknet_pump_packets_total", Counter, []string{"direction"}, "The part of mknet_usage_packets_total for children with a shim, from them and to them.", "2"},
	{"mknet_pump_round_trip_max_seconds", Gauge, nil, "Longest round trip in the last reports of the shims.", ""},
	{"mknet_pump_sessions_total", Counter, nil, "Started sessions between shims and agents.", ""},
	{"mknet_ready_bool", Gauge, nil, "1 if mknetd would accept the ADD of a child now, else 0.", ""},
	{
		"mknet_repairs_total", Counter,
		[]string{"kind", "result"},
		"Repairs of kernel objects: ok or failed.", "kind: about 25, result: 2",
	},
	{"mknet_resolver_endpoints", Gauge, nil, "Endpoints that need the DNS proxy.", ""},
	{"mknet_resolver_queries_total", Counter, []string{"result"}, "DNS queries in the DNS proxy: answered (also by a server's NXDOMAIN), denied, failed (an error reply), unanswered (no server replied), invalid, or dropped (too many waited). Queries beyond names.rate do not reach it.", "6"},
	{"mknet_resolver_query_duration_seconds", Histogram, nil, "Time from a query to its reply.", ""},
	{"mknet_resolver_up_bool", Gauge, nil, "1 if the DNS proxy works, else 0. While it is down, its queries have no metrics.", ""},
	{"mknet_usage_bytes_total", Counter, []string{"mode", "direction"}, "Bytes of the packets in mknet_usage_packets_total, with IP headers.", "8"},
	{"mknet_usage_dropped_packets_total", Counter, []string{"mode"}, "Packets of endpoints that a policy, a firewall, a limit or a full queue has dropped. It survives a restart.", "4"},
	{"mknet_usage_packets_total", Counter, []string{"mode", "direction"}, "Packets that endpoints have sent and received, also deleted ones, without drops. It survives a restart.", "8"},
	{"mknet_usage_unsaved_bool", Gauge, nil, "1 if mknetd could not save the endpoints' totals at its last try, else 0.", ""},
}

// called returns the metric with this name.
func called(name string) Metric {
	return Table[slices.IndexFunc(Table, func(m Metric) bool { return m.Name == name })]
}

func (m Metric) desc() *prometheus.Desc { return prometheus.NewDesc(m.Name, m.Help, m.Labels, nil) }
