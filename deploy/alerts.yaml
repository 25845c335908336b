# Alert rules for Prometheus. docs/reference/metrics.md lists all metrics.
groups:
- name: mknet
  rules:
  # If the name of your scrape job lacks "mknet", this alert ends after a week.
  - alert: MknetDown
    expr: up{job=~".*mknet.*"} == 0 or (up == 0 and on (job, instance) last_over_time(mknet_ready_bool[7d]))
    for: 1m
    annotations: {summary: "mknetd does not answer. Nothing can start, and nothing is repaired."}
  - alert: MknetChildOffline
    expr: sum without (cause) (mknet_offline_endpoints) > 0
    for: 1m
    annotations: {summary: "A child has no network. mknetd doctor names it."}
  - alert: MknetNoUplink
    expr: mknet_health_causes{code="egress-missing"} > 0
    for: 1m
    annotations: {summary: "The host has no uplink, so no endpoint reaches other machines."}
  - alert: MknetNotReady
    expr: mknet_ready_bool == 0
    for: 1m
    annotations: {summary: "New endpoints are refused. mknet_health_causes says why."}
  - alert: MknetDegraded
    expr: sum(mknet_degraded_endpoints) > 0
    for: 1m
    annotations: {summary: "mknetd cannot repair an endpoint. Ask mknetd doctor."}
  - alert: MknetRepairs
    expr: increase(mknet_repairs_total[10m]) > 0
    for: 1h
    annotations: {summary: "Another program keeps changing objects of mknet."}
  - alert: MknetQueuedDeletes
    expr: mknet_deferred_del_oldest_age_seconds > 60
    annotations: {summary: "Deleted containers still hold their addresses."}
  - alert: MknetPoolNearlyFull
    expr: mknet_pool_addresses{use="free"} < 16
    annotations: {summary: "The pool {{ $labels.pool }} runs out of addresses."}
  - alert: MknetConntrackNearlyFull
    expr: mknet_conntrack_entries / mknet_conntrack_limit_entries > 0.9
    annotations: {summary: "The host will soon drop new connections."}
  - alert: MknetEndpointAtItsLimit
    expr: mknet_connections_largest_share_ratio > 0.95
    annotations: {summary: "New connections of an endpoint fail soon. mknetd doctor names it."}
  - alert: MknetForgedSource
    expr: increase(mknet_datapath_packets_total{outcome=~"drop-(address|mac)"}[10m]) > 0
    annotations: {summary: "A pod sends under an address that is not its own."}
  - alert: MknetPolicyFlowsFull
    expr: increase(mknet_policy_packets_total{reason=~"conntrack full|endpoint at its limit of flows"}[10m]) > 0 or mknet_policy_flow_largest_share_ratio >= 1
    annotations: {summary: "Policies forget connections, so replies may be dropped. mknetd doctor names the endpoint."}
  - alert: MknetPeerNotEncrypted
    expr: mknet_encryption_peers{state!="encrypted"} > 0
    for: 15m
    annotations: {summary: "Packets to the pods of another node travel in clear, or are dropped. mknetd doctor names the node."}
  - alert: MknetResolverDown
    expr: mknet_resolver_up_bool == 0 and mknet_resolver_endpoints > 0
    for: 1m
    annotations: {summary: "No domain name of a policy opens. Ask mknetd doctor."}
  - alert: MknetLookupsUnanswered
    expr: >-
      sum without (result) (rate(mknet_resolver_queries_total{result="unanswered"}[5m]))
      / sum without (result) (rate(mknet_resolver_queries_total{result=~"answered|failed|unanswered"}[5m])) > 0.2
    for: 5m
    annotations: {summary: "The DNS servers do not reply to a fifth of the resolver's queries."}
  - alert: MknetLookupsFail
    expr: >-
      sum without (result) (rate(mknet_resolver_queries_total{result=~"failed|dropped"}[5m]))
      / sum without (result) (rate(mknet_resolver_queries_total{result!~"denied|invalid"}[5m])) > 0.2
    for: 10m
    annotations: {summary: "A fifth of the allowed lookups fail. Ask mknetd doctor, and then the DNS servers."}
  - alert: MknetLookupsSlow
    expr: histogram_quantile(0.9, rate(mknet_resolver_query_duration_seconds_bucket[5m])) > 0.5
    for: 10m
    annotations: {summary: "A tenth of the lookups take more than half a second."}
