package alerts

import (
	"os"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func cause(code string) scrape {
	return scrape{`mknet_health_causes{blocks="false",code="` + code + `"}`: 1}
}

const (
	failedLookups = `mknet_resolver_queries_total{result="failed"}`
	goodLookups   = `mknet_resolver_queries_total{result="answered"}`
	deniedLookups = `mknet_resolver_queries_total{result="denied"}`
	allLookups    = `mknet_resolver_query_duration_seconds_bucket{le="+Inf"}`
	slowLookups   = `mknet_resolver_query_duration_seconds_bucket{le="2"}`
	clearPeers    = `mknet_encryption_peers{state="clear"}`
	repairs       = `mknet_repairs_total{kind="route",result="ok"}`
	lostFlows     = `mknet_policy_packets_total{reason="conntrack full"}`
)

// edits change a real scrape, for situations that need a cluster, a flood or an hour.
var edits = []struct {
	name           string
	want           []string
	values, growth scrape
}{
	{"a node outside its cluster", []string{"MknetPodsRefused"}, cause("cluster-not-joined"), nil},
	{"a dual-stack pool without IPv6", []string{"MknetPodsRefused"}, cause("pod-ipv6-disabled"), nil},
	{"a node without room for a child", []string{"MknetImpaired"}, cause("pool-exhausted"), nil},
	{"a policy that is not in force", []string{"MknetImpaired"}, cause("policy-not-applied"), nil},
	{"a future cause", []string{"MknetImpaired"}, cause("unknown"), nil},
	{"a host that has opted out of eBPF", nil, cause("no-data-path"), nil},
	{"a peer without a tunnel", []string{"MknetPeerNotEncrypted"}, scrape{clearPeers: 1}, nil},
	{"a peer with a tunnel", nil, scrape{`mknet_encryption_peers{state="encrypted"}`: 1}, nil},
	{"an old DEL", []string{"MknetQueuedDeletes"}, scrape{"mknet_deferred_del_oldest_age_seconds": 90}, nil},
	{"a full quota", []string{"MknetEndpointAtItsLimit"}, scrape{"mknet_connections_largest_share_ratio": 1}, nil},
	{
		"a full conntrack table",
		[]string{"MknetConntrackFull"},
		scrape{"mknet_conntrack_entries": 998, "mknet_conntrack_limit_entries": 1000},
		nil,
	},
	{"a busy conntrack table", nil, scrape{"mknet_conntrack_entries": 95, "mknet_conntrack_limit_entries": 100}, nil},
	{"endless repairs", []string{"MknetRepairs"}, nil, scrape{repairs: 1}},
	{"one repair", nil, scrape{repairs: 1}, nil},
	{"endless lost flows", []string{"MknetPolicyFlowsFull"}, nil, scrape{lostFlows: 1}},
	{"one lost flow", nil, scrape{lostFlows: 1}, nil},
	{"forged packets", nil, nil, scrape{`mknet_datapath_packets_total{outcome="drop-mac"}`: 1}},
	{"failed lookups", []string{"MknetLookupsFail"}, nil, scrape{failedLookups: 5, goodLookups: 5, deniedLookups: 999}},
	{"few failed lookups", nil, nil, scrape{failedLookups: 1, goodLookups: 50, deniedLookups: 999}},
	{"slow lookups", nil, nil, scrape{slowLookups: 10, allLookups: 10}},
}

func TestEditedScrapes(t *testing.T) {
	n := node.New(t)
	n.StartNames(t)
	healthy := awaitScrape(t, n, "mknet_resolver_up_bool")
	healthy = scrape{repairs: 0, lostFlows: 0}.with(healthy) // mknetd exports these only from their first count
	for _, edit := range edits {
		t.Run(edit.name, func(t *testing.T) {
			for series := range edit.growth {
				if _, exported := healthy[series]; !exported {
					t.Fatalf("mknetd has no series %s", series)
				}
			}
			wantLasting(t, healthy, phase{scrape: healthy.with(edit.values), growth: edit.growth}, edit.want...)
		})
	}
}

func TestEachRuleIsTestedAndNamesItsHost(t *testing.T) {
	text, err := os.ReadFile(rulesFile)
	netlab.Must(t, err)
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert       string
				Annotations struct{ Summary string }
			}
		}
	}
	netlab.Must(t, yaml.Unmarshal(text, &file))
	tested := []string{"MknetLookupsUnanswered"}
	for _, loss := range losses {
		tested = append(tested, loss.want...)
	}
	for _, edit := range edits {
		tested = append(tested, edit.want...)
	}
	for _, rule := range file.Groups[0].Rules {
		if !slices.Contains(tested, rule.Alert) {
			t.Errorf("no test fires %s", rule.Alert)
		}
		if !strings.HasPrefix(rule.Annotations.Summary, "{{ $labels.instance }}: ") {
			t.Errorf("the summary of %s lacks the host", rule.Alert)
		}
	}
}

func TestOneWorkloadCausesOnlyWarnings(t *testing.T) {
	const offline, unanswered = "mknet_offline_endpoints", `mknet_resolver_queries_total{result="unanswered"}`
	worst := phase{lasts: lasting, growth: scrape{repairs: 1, lostFlows: 1, failedLookups: 1, unanswered: 1}}
	worst.scrape = worst.growth.with(scrape{
		offline + `{cause="link"}`:              1,
		offline + `{cause="shim"}`:              1,
		`mknet_degraded_endpoints{mode="veth"}`: 1,
		"mknet_connections_largest_share_ratio": 1,
		"mknet_policy_flow_largest_share_ratio": 1,
	}).with(cause("degraded")).with(cause("connection-share")).with(cause("flow-limit"))
	wantSelected(t, `severity="critical"`, "hosts", []phase{worst})
	wantSelected(t, `severity="warning"`, "hosts", []phase{worst}, "MknetChildOffline", "MknetDegraded", "MknetRepairs",
		"MknetEndpointAtItsLimit", "MknetPolicyFlowsFull", "MknetLookupsUnanswered", "MknetLookupsFail")

	host := scrape{offline + `{cause="shim"}`: 2, `mknet_degraded_endpoints{mode="multikernel"}`: 1}
	wantSelected(t, `severity="critical"`, "hosts", []phase{{scrape: host, lasts: lasting}},
		"MknetChildOffline", "MknetDegraded")
}
