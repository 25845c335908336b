# Unit tests of deploy/alerts.yaml, for promtool. Only the instance "bad" may raise an alert.
rule_files: [../../../deploy/alerts.yaml]
tests:
- interval: 1m
  input_series:
  - {series: 'up{job="hosts", instance="bad"}', values: 1 0x60}
  - {series: 'up{job="mknetd", instance="bad"}', values: 0x60} # it has never started
  - {series: 'up{job="hosts", instance="restarted"}', values: 1x59 0 1}
  - {series: 'up{job="hosts", instance="another-exporter"}', values: 0x60}
  - {series: 'mknet_ready_bool{job="hosts", instance="bad"}', values: 1 stale}
  - {series: 'mknet_ready_bool{job="hosts", instance="restarted"}', values: 1x59 stale 1}
  alert_rule_test:
  - alertname: MknetDown
    eval_time: 60m
    exp_alerts:
    - exp_labels: {job: hosts, instance: bad}
      exp_annotations: {summary: "mknetd does not answer. Nothing can start, and nothing is repaired."}
    - exp_labels: {job: mknetd, instance: bad}
      exp_annotations: {summary: "mknetd does not answer. Nothing can start, and nothing is repaired."}
- interval: 1m
  input_series:
  - {series: 'mknet_offline_endpoints{instance="bad", cause="shim"}', values: 0 1 0 1} # its shim restarts in vain
  - {series: 'mknet_offline_endpoints{instance="bad", cause="link"}', values: 0 0 1 0}
  - {series: 'mknet_offline_endpoints{instance="good", cause="shim"}', values: 0 1 0 0}
  - {series: 'mknet_health_causes{instance="bad", code="egress-missing", blocks="false"}', values: 1x3}
  - {series: 'mknet_health_causes{instance="good", code="degraded", blocks="false"}', values: 1x3}
  alert_rule_test:
  - alertname: MknetChildOffline
    eval_time: 3m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "A child has no network. mknetd doctor names it."}
  - alertname: MknetNoUplink
    eval_time: 3m
    exp_alerts:
    - exp_labels: {instance: bad, code: egress-missing, blocks: "false"}
      exp_annotations: {summary: "The host has no uplink, so no endpoint reaches other machines."}
- interval: 1m
  input_series:
  - {series: 'mknet_resolver_up_bool{instance="bad"}', values: 0x5}
  - {series: 'mknet_resolver_up_bool{instance="unused"}', values: 0x5}
  - {series: 'mknet_resolver_up_bool{instance="restarted"}', values: 1 1 1 0 1}
  - {series: 'mknet_resolver_endpoints{instance="bad"}', values: 2x5}
  - {series: 'mknet_resolver_endpoints{instance="unused"}', values: 0x5}
  - {series: 'mknet_resolver_endpoints{instance="restarted"}', values: 2x5}
  alert_rule_test:
  - alertname: MknetResolverDown
    eval_time: 3m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "No domain name of a policy opens. Ask mknetd doctor."}
- interval: 1m
  input_series:
  - {series: 'mknet_resolver_queries_total{instance="bad", result="unanswered"}', values: 0+10x15}
  - {series: 'mknet_resolver_queries_total{instance="good", result="unanswered"}', values: 0+1x15}
  - {series: 'mknet_resolver_queries_total{instance="idle", result="unanswered"}', values: 7x15}
  - {series: 'mknet_resolver_queries_total{instance="bad", result="answered"}', values: 5x15}
  - {series: 'mknet_resolver_queries_total{instance="good", result="answered"}', values: 0+100x15}
  - {series: 'mknet_resolver_queries_total{instance="idle", result="answered"}', values: 5x15}
  - {series: 'mknet_resolver_queries_total{instance="bad", result="denied"}', values: 0+1000x15}
  alert_rule_test:
  - alertname: MknetLookupsUnanswered
    eval_time: 12m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "The DNS servers do not reply to a fifth of the resolver's queries."}
- interval: 1m
  input_series:
  - {series: 'mknet_resolver_queries_total{instance="bad", result="failed"}', values: 0+50x15}
  - {series: 'mknet_resolver_queries_total{instance="good", result="failed"}', values: 0+1x15}
  - {series: 'mknet_resolver_queries_total{instance="bad", result="answered"}', values: 0+50x15}
  - {series: 'mknet_resolver_queries_total{instance="good", result="answered"}', values: 0+50x15}
  - {series: 'mknet_resolver_queries_total{instance="bad", result="denied"}', values: 0+1000x15}
  - {series: 'mknet_resolver_queries_total{instance="good", result="denied"}', values: 0+1000x15}
  alert_rule_test:
  - alertname: MknetLookupsFail
    eval_time: 14m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "A fifth of the allowed lookups fail. Ask mknetd doctor, and then the DNS servers."}
- interval: 1m
  input_series:
  - {series: 'mknet_resolver_query_duration_seconds_bucket{instance="bad", le="0.5"}', values: 0+50x15}
  - {series: 'mknet_resolver_query_duration_seconds_bucket{instance="good", le="0.5"}', values: 0+99x15}
  - {series: 'mknet_resolver_query_duration_seconds_bucket{instance="bad", le="2"}', values: 0+100x15}
  - {series: 'mknet_resolver_query_duration_seconds_bucket{instance="good", le="2"}', values: 0+100x15}
  - {series: 'mknet_resolver_query_duration_seconds_bucket{instance="bad", le="+Inf"}', values: 0+100x15}
  - {series: 'mknet_resolver_query_duration_seconds_bucket{instance="good", le="+Inf"}', values: 0+100x15}
  alert_rule_test:
  - alertname: MknetLookupsSlow
    eval_time: 14m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "A tenth of the lookups take more than half a second."}
- interval: 1m
  input_series:
  - {series: 'mknet_ready_bool{instance="bad"}', values: 0x5}
  - {series: 'mknet_ready_bool{instance="restarted"}', values: 1 1 1 0 1}
  alert_rule_test:
  - alertname: MknetNotReady
    eval_time: 3m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "New endpoints are refused. mknet_health_causes says why."}
- interval: 1m
  input_series:
  - {series: 'mknet_degraded_endpoints{instance="bad"}', values: 1x5}
  alert_rule_test:
  - alertname: MknetDegraded
    eval_time: 3m
    exp_alerts:
    - exp_labels: {}
      exp_annotations: {summary: "mknetd cannot repair an endpoint. Ask mknetd doctor."}
- interval: 1m
  input_series:
  - {series: 'mknet_repairs_total{instance="bad"}', values: 0+1x70}
  - {series: 'mknet_repairs_total{instance="once"}', values: 0 1x70}
  alert_rule_test:
  - alertname: MknetRepairs
    eval_time: 70m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "Another program keeps changing objects of mknet."}
- interval: 1m
  input_series:
  - {series: 'mknet_deferred_del_oldest_age_seconds{instance="bad"}', values: 90x2}
  - {series: 'mknet_deferred_del_oldest_age_seconds{instance="good"}', values: 5x2}
  alert_rule_test:
  - alertname: MknetQueuedDeletes
    eval_time: 1m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "Deleted containers still hold their addresses."}
- interval: 1m
  input_series:
  - {series: 'mknet_pool_addresses{instance="bad", pool="pods", use="free"}', values: 3x2}
  - {series: 'mknet_pool_addresses{instance="good", pool="pods", use="free"}', values: 200x2}
  - {series: 'mknet_pool_addresses{instance="good", pool="pods", use="used"}', values: 3x2}
  alert_rule_test:
  - alertname: MknetPoolNearlyFull
    eval_time: 1m
    exp_alerts:
    - exp_labels: {instance: bad, pool: pods, use: free}
      exp_annotations: {summary: "The pool pods runs out of addresses."}
- interval: 1m
  input_series:
  - {series: 'mknet_conntrack_entries{instance="bad"}', values: 95x2}
  - {series: 'mknet_conntrack_entries{instance="good"}', values: 50x2}
  - {series: 'mknet_conntrack_limit_entries{instance="bad"}', values: 100x2}
  - {series: 'mknet_conntrack_limit_entries{instance="good"}', values: 100x2}
  alert_rule_test:
  - alertname: MknetConntrackNearlyFull
    eval_time: 1m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "The host will soon drop new connections."}
- interval: 1m
  input_series:
  - {series: 'mknet_encryption_peers{instance="bad", state="clear"}', values: 1x20}
  - {series: 'mknet_encryption_peers{instance="good", state="clear"}', values: 1x5 0x15}
  - {series: 'mknet_encryption_peers{instance="good", state="encrypted"}', values: 2x20}
  alert_rule_test:
  - alertname: MknetPeerNotEncrypted
    eval_time: 16m
    exp_alerts:
    - exp_labels: {instance: bad, state: clear}
      exp_annotations: {summary: "Packets to the pods of another node travel in clear, or are dropped. mknetd doctor names the node."}
- interval: 1m
  input_series:
  - {series: 'mknet_connections_largest_share_ratio{instance="bad"}', values: 1x2}
  - {series: 'mknet_connections_largest_share_ratio{instance="good"}', values: 0.5x2}
  alert_rule_test:
  - alertname: MknetEndpointAtItsLimit
    eval_time: 1m
    exp_alerts:
    - exp_labels: {instance: bad}
      exp_annotations: {summary: "New connections of an endpoint fail soon. mknetd doctor names it."}
- interval: 1m
  input_series:
  - {series: 'mknet_datapath_packets_total{instance="bad", outcome="drop-mac"}', values: 0+1x5}
  - {series: 'mknet_datapath_packets_total{instance="good", outcome="drop-mac"}', values: 4x5}
  alert_rule_test:
  - alertname: MknetForgedSource
    eval_time: 3m
    exp_alerts:
    - exp_labels: {instance: bad, outcome: drop-mac}
      exp_annotations: {summary: "A pod sends under an address that is not its own."}
- interval: 1m
  input_series:
  - {series: 'mknet_policy_packets_total{instance="bad", reason="conntrack full"}', values: 0+1x5}
  - {series: 'mknet_policy_packets_total{instance="good", reason="conntrack full"}', values: 4x5}
  alert_rule_test:
  - alertname: MknetPolicyFlowsFull
    eval_time: 3m
    exp_alerts:
    - exp_labels: {instance: bad, reason: conntrack full}
      exp_annotations: {summary: "Policies forget connections, so replies may be dropped. mknetd doctor names the endpoint."}
