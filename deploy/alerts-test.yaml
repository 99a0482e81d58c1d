# What each alert fires for, and that a sound cluster fires none: promtool test rules.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: a sound cluster fires nothing
    interval: 1m
    input_series:
      - {series: 'shoal_edge_errors_total{cluster="a", pod="n"}', values: '0x600'}
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="disk"}', values: '0+100x600'}
      - {series: 'shoal_edge_first_byte_seconds_bucket{cluster="a", pod="n", le="1"}', values: '0+100x600'}
      - {series: 'shoal_edge_first_byte_seconds_bucket{cluster="a", pod="n", le="+Inf"}', values: '0+100x600'}
      - {series: 'shoal_overload_refusals_total{cluster="a", pod="n", cause="cpu"}', values: '0x600'}
      - {series: 'shoal_origin_failures_total{cluster="a", pod="n"}', values: '0x600'}
      - {series: 'shoal_origin_requests_total{cluster="a", pod="n"}', values: '0+10x600'}
      - {series: 'shoal_origin_bytes_total{cluster="a", pod="n"}', values: '0+1000x600'}
      - {series: 'shoal_store_ghost_hit_bytes_total{cluster="a", pod="n"}', values: '0+10x600'}
      - {series: 'shoal_edge_access_lines_lost_total{cluster="a", pod="n"}', values: '0x600'}
      - {series: 'shoal_index_leader{cluster="a", pod="s0"}', values: '1x600'}
      - {series: 'shoal_index_leader{cluster="a", pod="s1"}', values: '0x600'}
      - {series: 'shoal_mode{cluster="a", pod="n", mode="pure", instance="i"}', values: '0x600'}
      - {series: 'shoal_mode{cluster="a", pod="n", mode="hybrid", instance="i"}', values: '1x600'}
      - {series: 'shoal_index_leader_changes_total{cluster="a", pod="s0"}', values: '1x600'}
      - {series: 'shoal_index_digest_mismatches_total{cluster="a", pod="s0"}', values: '0x600'}
      - {series: 'shoal_index_applied_position{cluster="a", pod="s0"}', values: '0+100x600'}
      - {series: 'shoal_index_applied_position{cluster="a", pod="s1"}', values: '0+100x600'}
      - {series: 'shoal_index_applied_position{cluster="a", pod="a node that may be chosen"}', values: '0x600'}
      - {series: 'shoal_index_sync_seconds_bucket{cluster="a", pod="s0", le="0.1"}', values: '0+100x600'}
      - {series: 'shoal_index_sync_seconds_bucket{cluster="a", pod="s0", le="+Inf"}', values: '0+100x600'}
      - {series: 'shoal_selection_voters{cluster="a", pod="s0"}', values: '3x600'}
      - {series: 'shoal_selection_wanted{cluster="a", pod="s0"}', values: '3x600'}
      - {series: 'shoal_index_purge_blockers{cluster="a", pod="s0"}', values: '0x600'}
      - {series: 'shoal_index_members{cluster="a", pod="s0", state="up"}', values: '5x600'}
      - {series: 'shoal_index_members{cluster="a", pod="s0", state="down"}', values: '0x600'}
      - {series: 'shoal_pins{cluster="a", pod="n", state="purged"}', values: '1x600'}
      - {series: 'shoal_pins{cluster="a", pod="n", state="degraded"}', values: '0x600'}
      - {series: 'shoal_disk_size_bytes{cluster="a", pod="n"}', values: '100x600'}
      - {series: 'shoal_disk_free_bytes{cluster="a", pod="n"}', values: '20x600'}
      - series: 'shoal_certificate_not_before_timestamp_seconds{cluster="a", pod="n", certificate="member"}'
        values: '-1800000x600'
      - series: 'shoal_certificate_not_after_timestamp_seconds{cluster="a", pod="n", certificate="member"}'
        values: '800000x600'
      - series: 'shoal_certificate_not_before_timestamp_seconds{cluster="a", pod="n", certificate="edge"}'
        values: '-9000000x600'
      - series: 'shoal_certificate_not_after_timestamp_seconds{cluster="a", pod="n", certificate="edge"}'
        values: '1300000x600'
      - {series: 'shoal_store_corrupt_chunks_total{cluster="a", pod="n"}', values: '0x600'}
      - {series: 'shoal_peer_bad_chunks_total{cluster="a", pod="n"}', values: '0x600'}
      - {series: 'shoal_store_bytes{cluster="a", pod="n"}', values: '99x600'}
      - {series: 'shoal_store_budget_bytes{cluster="a", pod="n"}', values: '100x600'}
      - {series: 'shoal_session_up{cluster="a", pod="n"}', values: '1x600'}
      - {series: 'process_open_fds{cluster="a", pod="n", instance="i"}', values: '10x600'}
      - {series: 'process_max_fds{cluster="a", pod="n", instance="i"}', values: '100x600'}
      - {series: 'shoal_admin_refusals_total{cluster="a", pod="n", reason="scope"}', values: '3x600'}
      - {series: 'shoal_operator_leading{pod="o"}', values: '1x600'}
      - {series: 'shoal_operator_leading{pod="p"}', values: '0x600'}
      - {series: 'shoal_operator_failures_total{pod="o", kind="CachePool"}', values: '3x600'}
      - {series: 'shoal_operator_writes_total{pod="o"}', values: '0+10x600'}
      - series: 'shoal_operator_reconcile_started_timestamp_seconds{pod="o", kind="CachePool"}'
        values: '0x600'
      - {series: 'shoal_operator_definitions_present{pod="o"}', values: '1x600'}
      - {series: 'shoal_operator_waiting_steps{pod="o", kind="CachePool"}', values: '0x600'}
    alert_rule_test:
      - {alertname: ShoalOperatorNotLeading, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOperatorFailing, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOperatorRunaway, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOperatorStalled, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOperatorWithoutDefinitions, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalStepsWaiting, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalPinHasTooFewCopies, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalErrors, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalSlowFirstByte, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOriginFailing, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOriginThrottling, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalAccessLinesLost, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalNoLeader, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalWithoutTier, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalPurgesFail, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalRegionBehind, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalLeaderChanges, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalIndexMismatch, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalIndexBehind, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalSlowLog, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalVotersMissing, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalMemberLost, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalDiskFull, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalNotStoring, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalCertificateEnding, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalClockSkew, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalCorruptChunks, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalBadPeer, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalOverloaded, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalStoreOverBudget, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalStoreObjectLimit, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalStoreTooSmall, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalSessionDown, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalFileDescriptors, eval_time: 8h, exp_alerts: []}
      - {alertname: ShoalRefusedCalls, eval_time: 8h, exp_alerts: []}
    promql_expr_test:
      - expr: shoal:offload:ratio5m
        eval_time: 8h
        exp_samples: []
  - name: a dead cluster alerts until it returns, beside a healthy one
    interval: 1m
    input_series:
      - {series: 'up{job="pods", cluster="a", pod="n", instance="n:9400"}', values: '1x4 0x130 1x10'}
      - {series: 'shoal_mode{job="pods", cluster="a", pod="n", instance="n:9400"}', values: '1x4 stale'}
      - {series: 'up{job="pods", cluster="b", pod="m", instance="m:9400"}', values: '1x150'}
      - {series: 'shoal_mode{job="pods", cluster="b", pod="m", instance="m:9400"}', values: '1x150'}
    alert_rule_test:
      - {alertname: ShoalClusterNotScraped, eval_time: 6m, exp_alerts: []}
      - alertname: ShoalClusterNotScraped
        eval_time: 9m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Prometheus reaches no member of a'
              description: 'All members are down or unreachable, so no other alert can fire for them.'
      - alertname: ShoalClusterNotScraped
        eval_time: 130m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Prometheus reaches no member of a'
              description: 'All members are down or unreachable, so no other alert can fire for them.'
      - {alertname: ShoalMemberNotScraped, eval_time: 130m, exp_alerts: []}
      - {alertname: ShoalClusterNotScraped, eval_time: 140m, exp_alerts: []}
  - name: a cluster whose targets vanish alerts for an hour
    interval: 1m
    input_series:
      - {series: 'up{job="pods", cluster="a", pod="n", instance="n:9400"}', values: '1x4 stale'}
      - {series: 'shoal_mode{job="pods", cluster="a", pod="n", instance="n:9400"}', values: '1x4 stale'}
    alert_rule_test:
      - alertname: ShoalClusterNotScraped
        eval_time: 9m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Prometheus reaches no member of a'
              description: 'All members are down or unreachable, so no other alert can fire for them.'
      - alertname: ShoalClusterNotScraped
        eval_time: 60m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Prometheus reaches no member of a'
              description: 'All members are down or unreachable, so no other alert can fire for them.'
      - {alertname: ShoalClusterNotScraped, eval_time: 70m, exp_alerts: []}
  - name: a cluster of the job shoal alerts even if it never answered
    interval: 1m
    input_series:
      - {series: 'up{job="shoal", cluster="a", pod="n", instance="n:9400"}', values: '0x10'}
      - {series: 'up{job="shoal", pod="operator"}', values: '0x10'}
    alert_rule_test:
      - alertname: ShoalClusterNotScraped
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Prometheus reaches no member of a'
              description: 'All members are down or unreachable, so no other alert can fire for them.'
  - name: a dead member alerts until its target is removed; other programs never do
    interval: 1m
    input_series:
      - {series: 'up{job="pods", cluster="a", pod="n", instance="n:9400"}', values: '1x4 0x130 stale'}
      - {series: 'shoal_mode{job="pods", cluster="a", pod="n", instance="n:9400"}', values: '1x4 stale'}
      - {series: 'up{job="pods", cluster="a", pod="m", instance="m:9400"}', values: '1x150'}
      - {series: 'shoal_mode{job="pods", cluster="a", pod="m", instance="m:9400"}', values: '1x150'}
      - {series: 'up{job="pods", cluster="a", pod="database", instance="database:9400"}', values: '1x4 0x145'}
    alert_rule_test:
      - {alertname: ShoalMemberNotScraped, eval_time: 9m, exp_alerts: []}
      - alertname: ShoalMemberNotScraped
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: pods, cluster: a, pod: n, instance: 'n:9400', severity: warning}
            exp_annotations:
              summary: 'Prometheus does not reach n of a'
              description: 'The member is down, or its admin listener n:9400 is unreachable.'
      - alertname: ShoalMemberNotScraped
        eval_time: 130m
        exp_alerts:
          - exp_labels: {job: pods, cluster: a, pod: n, instance: 'n:9400', severity: warning}
            exp_annotations:
              summary: 'Prometheus does not reach n of a'
              description: 'The member is down, or its admin listener n:9400 is unreachable.'
      - {alertname: ShoalClusterNotScraped, eval_time: 130m, exp_alerts: []}
      - {alertname: ShoalMemberNotScraped, eval_time: 140m, exp_alerts: []}
  - name: a single server lacks no voters, but two servers do
    interval: 1m
    input_series:
      - {series: 'shoal_selection_voters{cluster="single", pod="n"}', values: '1x30'}
      - {series: 'shoal_selection_wanted{cluster="single", pod="n"}', values: '3x30'}
      - {series: 'shoal_index_members{cluster="single", pod="n", state="up"}', values: '1x30'}
      - {series: 'shoal_index_members{cluster="single", pod="n", state="down"}', values: '0x30'}
      - {series: 'shoal_selection_voters{cluster="a", pod="n"}', values: '1x30'}
      - {series: 'shoal_selection_wanted{cluster="a", pod="n"}', values: '3x30'}
      - {series: 'shoal_index_members{cluster="a", pod="n", state="up"}', values: '1x30'}
      - {series: 'shoal_index_members{cluster="a", pod="n", state="down"}', values: '1x30'}
    alert_rule_test:
      - alertname: ShoalVotersMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, severity: warning}
            exp_annotations:
              summary: 'The tier of a has too few voters'
              description: 'It has 1, and no other member can become one.'
  - name: a certificate that had expired before the node started
    interval: 1m
    input_series:
      - series: 'shoal_certificate_not_before_timestamp_seconds{cluster="a", pod="n", certificate="edge"}'
        values: '-9000000x30'
      - series: 'shoal_certificate_not_after_timestamp_seconds{cluster="a", pod="n", certificate="edge"}'
        values: '-2000000x30'
    alert_rule_test:
      - alertname: ShoalCertificateEnding
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, certificate: edge, severity: critical}
            exp_annotations:
              summary: 'A certificate of n has expired'
              description: 'Replace its edge certificate.'
  - name: retries of one site leave the offload of others
    interval: 1m
    input_series:
      - {series: 'shoal_site_requests_total{cluster="a", site="s"}', values: '0+60x20'}
      - {series: 'shoal_site_requests_total{cluster="a", site="t"}', values: '0+60x20'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", site="s"}', values: '0+300x20'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", site="t"}', values: '0+0x20'}
    promql_expr_test:
      - expr: shoal:request_offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:request_offload:ratio5m{cluster="a"}', value: 0.5}
  - name: refusals are no offload
    interval: 1m
    input_series:
      - {series: 'shoal_site_requests_total{cluster="a", site="s", tier="edge"}', values: '0+480x20'}
      - {series: 'shoal_site_refusals_total{cluster="a", site="s"}', values: '0+240x20'}
      - {series: 'shoal_site_responses_total{cluster="a", site="s", class="5xx"}', values: '0+60x20'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", site="s"}', values: '0+60x20'}
      - {series: 'shoal_site_origin_responses_total{cluster="a", site="s", class="2xx"}', values: '0+60x20'}
    promql_expr_test:
      - expr: shoal:request_offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:request_offload:ratio5m{cluster="a"}', value: 0.25}
  - name: own redirects are no offload, also beside refusals and on nodes that lack their counter
    interval: 1m
    input_series:
      - {series: 'shoal_site_requests_total{cluster="a", pod="n", site="s", tier="edge"}', values: '0+420x20'}
      - {series: 'shoal_site_refusals_total{cluster="a", pod="n", site="s"}', values: '0+60x20'}
      - {series: 'shoal_site_own_redirects_total{cluster="a", pod="n", site="s"}', values: '0+300x20'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", pod="n", site="s"}', values: '0x20'}
      - {series: 'shoal_site_requests_total{cluster="a", pod="old", site="s", tier="disk"}', values: '0+60x20'}
      - {series: 'shoal_site_refusals_total{cluster="a", pod="old", site="s"}', values: '0x20'}
    promql_expr_test:
      - expr: shoal:request_offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:request_offload:ratio5m{cluster="a"}', value: 0.25}
  - name: a prefetch does not make the offload negative
    interval: 1m
    input_series:
      - {series: 'shoal_edge_response_bytes_total{cluster="a", tier="disk"}', values: '0+60x20'}
      - {series: 'shoal_origin_bytes_total{cluster="a"}', values: '0+600x20'}
    promql_expr_test:
      - expr: shoal:offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:offload:ratio5m{cluster="a"}', value: 0}
  - name: errors and health checks are no offload
    interval: 1m
    input_series:
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="edge"}', values: '0+600x20'}
      - {series: 'shoal_site_requests_total{cluster="a", pod="n", site="s", tier="edge"}', values: '0+60x20'}
      - {series: 'shoal_edge_server_errors_total{cluster="a", pod="n"}', values: '0+60x20'}
      - {series: 'shoal_origin_requests_total{cluster="a", pod="n"}', values: '0+6x20'}
      - {series: 'shoal_edge_response_bytes_total{cluster="a", pod="n", tier="edge"}', values: '0+900x20'}
      - {series: 'shoal_origin_bytes_total{cluster="a", pod="n"}', values: '0x20'}
    promql_expr_test:
      - {expr: 'shoal:offload:ratio5m', eval_time: 15m, exp_samples: []}
      - expr: shoal:request_offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:request_offload:ratio5m{cluster="a"}', value: 0}
  - name: ShoalPurgesFail, also if one super-node is out of touch, but not for a moment
    interval: 1m
    input_series:
      - {series: 'shoal_index_purge_blockers{cluster="a", pod="s0"}', values: '0 2 0 0 2x5 0x5'}
      - {series: 'shoal_index_purge_blockers{cluster="a", pod="s1"}', values: '0x15'}
    alert_rule_test:
      - {alertname: ShoalPurgesFail, eval_time: 1m, exp_alerts: []}
      - alertname: ShoalPurgesFail
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: Purges fail in a
              description: '2 nodes cannot confirm a purge; `shoal status` names them.'
      - {alertname: ShoalPurgesFail, eval_time: 11m, exp_alerts: []}
  - name: ShoalRegionBehind, also when another node takes over, but not for a moment
    interval: 1m
    input_series:
      - series: 'shoal_region_behind_seconds{cluster="a", pod="n0", site="s", region="eu"}'
        values: '0 40 0 0 60 stale'
      - series: 'shoal_region_behind_seconds{cluster="a", pod="n1", site="s", region="eu"}'
        values: '_x5 120 180 0x5'
      - {series: 'shoal_region_behind_seconds{cluster="a", pod="n0", site="s", region="us"}', values: '7x12'}
    alert_rule_test:
      - {alertname: ShoalRegionBehind, eval_time: 1m, exp_alerts: []}
      - alertname: ShoalRegionBehind
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, site: s, region: eu, severity: critical}
            exp_annotations:
              summary: Region eu of site s is behind
              description: It has confirmed no purge for 2m 0s, so the site's purges fail.
      - {alertname: ShoalRegionBehind, eval_time: 8m, exp_alerts: []}
  - name: ShoalMemberLost
    interval: 1m
    input_series:
      - {series: 'shoal_index_members{cluster="a", pod="s0", state="down"}', values: '0x3 2x30'}
      - {series: 'shoal_index_members{cluster="a", pod="s1", state="down"}', values: '0x3 1x30'}
    alert_rule_test:
      - {alertname: ShoalMemberLost, eval_time: 7m, exp_alerts: []}
      - alertname: ShoalMemberLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, severity: warning}
            exp_annotations:
              summary: 'a has lost members'
              description: '2 are down without a graceful stop.'
  - name: ShoalDiskFull
    interval: 1m
    input_series:
      - {series: 'shoal_disk_size_bytes{cluster="a", pod="n"}', values: '1000x30'}
      - {series: 'shoal_disk_free_bytes{cluster="a", pod="n"}', values: '40x30'}
    alert_rule_test:
      - alertname: ShoalDiskFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'The disk of n is nearly full'
              description: '4% of it is free.'
  - name: ShoalNotStoring
    interval: 1m
    input_series:
      - {series: 'shoal_store_writable{cluster="a", pod="n"}', values: '1x5 0x20'}
      - {series: 'shoal_store_writable{cluster="a", pod="m"}', values: '1x5 0 1x20'}
    alert_rule_test:
      - {alertname: ShoalNotStoring, eval_time: 7m, exp_alerts: []}
      - alertname: ShoalNotStoring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'The disk of n refuses writes'
              description: 'Nothing new is stored, and origins get more requests.'
  - name: ShoalClockSkew
    interval: 1m
    input_series:
      - {series: 'shoal_clock_skew_seconds{cluster="a", pod="n"}', values: '-1800x30'}
      - {series: 'shoal_clock_skew_seconds{cluster="a", pod="near"}', values: '2x30'}
      - {series: 'shoal_index_clock_skew_seconds{cluster="a", pod="s"}', values: '90x30'}
    alert_rule_test:
      - alertname: ShoalClockSkew
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'The clock of n differs from that of the super-nodes'
              description: 'The difference is 30m 0s.'
          - exp_labels: {cluster: a, pod: s, severity: warning}
            exp_annotations:
              summary: 'The clock of s differs from that of the super-nodes'
              description: 'The difference is 1m 30s.'
  - name: ShoalCertificateEnding
    interval: 1m
    input_series:
      - series: 'shoal_certificate_not_before_timestamp_seconds{cluster="a", pod="n", certificate="member"}'
        values: '-90000x30'
      - series: 'shoal_certificate_not_after_timestamp_seconds{cluster="a", pod="n", certificate="member"}'
        values: '4500x30'
    alert_rule_test:
      - alertname: ShoalCertificateEnding
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, certificate: member, severity: critical}
            exp_annotations:
              summary: 'A certificate of n expires soon'
              description: 'Replace its member certificate within 1h 0m 0s.'
  - name: ShoalErrors
    interval: 1m
    input_series:
      - {series: 'shoal_edge_errors_total{cluster="a", pod="n"}', values: '0+2x30'}
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="disk"}', values: '0+100x30'}
    alert_rule_test:
      - alertname: ShoalErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Clients of a get errors from Shoal'
              description: '2% of the requests get a status of 500 or more.'
  - name: an origin answers 503
    interval: 1m
    input_series:
      # One error in seven is Shoal's own, and must not count twice.
      - {series: 'shoal_edge_errors_total{cluster="a", pod="n"}', values: '0+1x30'}
      - {series: 'shoal_edge_server_errors_total{cluster="a", pod="n"}', values: '0+7x30'}
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="pass"}', values: '0+100x30'}
      - {series: 'shoal_site_origin_failures_total{cluster="a", pod="n", site="s"}', values: '0+1x30'}
      - {series: 'shoal_site_origin_responses_total{cluster="a", pod="n", site="s", class="5xx"}',
         values: '0+6x30'}
      - {series: 'shoal_site_origin_responses_total{cluster="a", pod="n", site="s", class="4xx"}',
         values: '0+93x30'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", pod="n", site="s"}', values: '0+100x30'}
    alert_rule_test:
      - alertname: ShoalErrors
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'Clients of a get errors from Shoal'
              description: '7% of the requests get a status of 500 or more.'
      - alertname: ShoalOriginFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, site: s, severity: warning}
            exp_annotations:
              summary: 'The origins of site s fail'
              description: '7% of the requests to them fail.'
  - name: ShoalSlowFirstByte
    interval: 1m
    input_series:
      - {series: 'shoal_edge_first_byte_seconds_bucket{cluster="a", pod="n", le="1"}', values: '0+90x60'}
      - {series: 'shoal_edge_first_byte_seconds_bucket{cluster="a", pod="n", le="2.5"}', values: '0+100x60'}
      - {series: 'shoal_edge_first_byte_seconds_bucket{cluster="a", pod="n", le="+Inf"}', values: '0+100x60'}
    alert_rule_test:
      - alertname: ShoalSlowFirstByte
        eval_time: 30m
        exp_alerts:
          - exp_labels: {cluster: a, severity: warning}
            exp_annotations:
              summary: 'Clients of a wait long for the first byte'
              description: 'One request in a hundred waits 2.35s or longer.'
  - name: ShoalOriginFailing
    interval: 1m
    input_series:
      - {series: 'shoal_site_origin_failures_total{cluster="a", pod="n", site="s"}', values: '0+10x30'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", pod="n", site="s"}', values: '0+100x30'}
      # Many requests of a site that is well do not hide it.
      - {series: 'shoal_site_origin_failures_total{cluster="a", pod="n", site="t"}', values: '0x30'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", pod="n", site="t"}', values: '0+9000x30'}
    alert_rule_test:
      - alertname: ShoalOriginFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, site: s, severity: warning}
            exp_annotations:
              summary: 'The origins of site s fail'
              description: '10% of the requests to them fail.'
  - name: ShoalOriginThrottling
    interval: 1m
    input_series:
      - {series: 'shoal_site_origin_throttled_total{cluster="a", pod="n", site="s"}', values: '0+10x30'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", pod="n", site="s"}', values: '0+100x30'}
      # A few clients that exceed their own quota are no alert.
      - {series: 'shoal_site_origin_throttled_total{cluster="a", pod="n", site="t"}', values: '0+90x30'}
      - {series: 'shoal_site_origin_requests_total{cluster="a", pod="n", site="t"}', values: '0+9000x30'}
    alert_rule_test:
      - alertname: ShoalOriginThrottling
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, site: s, severity: warning}
            exp_annotations:
              summary: 'The origins of site s limit its requests'
              description: '10% of the requests to them get 429.'
  - name: ShoalAccessLinesLost
    interval: 1m
    input_series:
      - {series: 'shoal_edge_access_lines_lost_total{cluster="a", pod="n"}', values: '0+1x30'}
    alert_rule_test:
      - alertname: ShoalAccessLinesLost
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'The access log of n has gaps'
              description: '16.67m lines a second are dropped.'
  - name: ShoalNoLeader
    interval: 1m
    input_series:
      - {series: 'shoal_index_leader{cluster="a", pod="s0"}', values: '0x10'}
      - {series: 'shoal_index_leader{cluster="a", pod="s1"}', values: '0x10'}
    alert_rule_test:
      - alertname: ShoalNoLeader
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, severity: critical}
            exp_annotations:
              summary: 'The super-nodes of a have no quorum'
              description:
                'Purges, site changes, pins and joins wait. Nodes that reach most other nodes keep caching.'
  - name: one lost quorum raises one critical alert
    interval: 1m
    input_series:
      # One super-node of a is left.
      - {series: 'shoal_index_leader{cluster="a", pod="s"}', values: '0x10'}
      - {series: 'shoal_mode{cluster="a", pod="s", mode="pure"}', values: '1x10'}
      - {series: 'shoal_mode{cluster="a", pod="n", mode="pure"}', values: '1x10'}
      - {series: 'shoal_mode{cluster="a", pod="m", mode="pure"}', values: '1x10'}
      # All super-nodes of b are killed, and its node m is also cut off from the other nodes.
      - {series: 'shoal_index_leader{cluster="b", pod="s"}', values: '1 stale'}
      - {series: 'shoal_mode{cluster="b", pod="n", mode="pure"}', values: '0 1x9'}
      - {series: 'shoal_session_up{cluster="b", pod="n"}', values: '1 0x9'}
      - {series: 'shoal_knows_all_purges{cluster="b", pod="n"}', values: '1 1x9'}
      - {series: 'shoal_mode{cluster="b", pod="m", mode="pure"}', values: '0 1x9'}
      - {series: 'shoal_session_up{cluster="b", pod="m"}', values: '1 0x9'}
      - {series: 'shoal_knows_all_purges{cluster="b", pod="m"}', values: '1 0x9'}
      # The only node of c does not reach the leader.
      - {series: 'shoal_index_leader{cluster="c", pod="s"}', values: '1x10'}
      - {series: 'shoal_mode{cluster="c", pod="n", mode="pure"}', values: '1x10'}
    promql_expr_test:
      - expr: count by (alertname, cluster, severity) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="ShoalNoLeader", cluster="a", severity="critical"}', value: 1}
          - {labels: '{alertname="ShoalNoLeader", cluster="b", severity="critical"}', value: 1}
          - {labels: '{alertname="ShoalSessionDown", cluster="b", severity="warning"}', value: 1}
          - {labels: '{alertname="ShoalWithoutTier", cluster="c", severity="critical"}', value: 1}
  - name: ShoalWithoutTier
    interval: 1m
    input_series:
      - {series: 'shoal_mode{cluster="a", pod="n", mode="pure"}', values: '1x10'}
      - {series: 'shoal_mode{cluster="a", pod="m", mode="pure"}', values: '0x10'}
    alert_rule_test:
      - alertname: ShoalWithoutTier
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: critical}
            exp_annotations:
              summary: 'n reaches no super-node'
              description:
                'Unless most nodes reach none either, it revalidates what it serves with the origins.'
  - name: ShoalLeaderChanges
    interval: 1m
    input_series:
      - {series: 'shoal_index_leader_changes_total{cluster="a", pod="n"}', values: '0+1x30'}
    alert_rule_test:
      - alertname: ShoalLeaderChanges
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: a, severity: warning}
            exp_annotations:
              summary: 'The super-nodes of a change their leader often'
              description: '15 changes within 15 minutes.'
  - name: ShoalIndexMismatch
    interval: 1m
    input_series:
      - {series: 'shoal_index_digest_mismatches_total{cluster="a", pod="n"}', values: '0 0 0 1x20'}
    alert_rule_test:
      - alertname: ShoalIndexMismatch
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: critical}
            exp_annotations:
              summary: 'The index of n differs from the others'''
              description: 'It stops serving and is rebuilt from a snapshot.'
  - name: ShoalIndexBehind
    interval: 1m
    input_series:
      - {series: 'shoal_index_applied_position{cluster="a", pod="s0"}', values: '20000+10x20'}
      - {series: 'shoal_index_applied_position{cluster="a", pod="s1"}', values: '100x20'}
    alert_rule_test:
      - alertname: ShoalIndexBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: s1, severity: warning}
            exp_annotations:
              summary: 'The index of s1 falls behind'
              description: 'It is 20k positions behind.'
  - name: ShoalSlowLog
    interval: 1m
    input_series:
      - {series: 'shoal_index_sync_seconds_bucket{cluster="a", pod="n", le="0.1"}', values: '0+90x60'}
      - {series: 'shoal_index_sync_seconds_bucket{cluster="a", pod="n", le="0.25"}', values: '0+100x60'}
      - {series: 'shoal_index_sync_seconds_bucket{cluster="a", pod="n", le="+Inf"}', values: '0+100x60'}
    alert_rule_test:
      - alertname: ShoalSlowLog
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'Writes to the log of n are slow'
              description: 'One sync in a hundred takes 235ms or longer.'
  - name: ShoalSlowLog while the log is idle or hangs
    interval: 1m
    input_series:
      - {series: 'shoal_index_disk_delay_seconds{cluster="a", pod="n"}', values: '2x30'}
      - {series: 'shoal_index_disk_delay_seconds{cluster="a", pod="fast"}', values: '0.004x30'}
    alert_rule_test:
      - alertname: ShoalSlowLog
        eval_time: 20m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'Writes to the log of n are slow'
              description: 'One sync in a hundred takes 2s or longer.'
  - name: ShoalVotersMissing
    interval: 1m
    input_series:
      - {series: 'shoal_selection_voters{cluster="a", pod="n"}', values: '2x30'}
      - {series: 'shoal_selection_wanted{cluster="a", pod="n"}', values: '3x30'}
    alert_rule_test:
      - alertname: ShoalVotersMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, severity: warning}
            exp_annotations:
              summary: 'The tier of a has too few voters'
              description: 'It has 2, and no other member can become one.'
  - name: ShoalCorruptChunks
    interval: 1m
    input_series:
      - {series: 'shoal_store_corrupt_chunks_total{cluster="a", pod="n"}', values: '0 0 0 1x20'}
    alert_rule_test:
      - alertname: ShoalCorruptChunks
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'The disk of n returns damaged data'
              description: '1 chunks within an hour; none of them was served.'
  - name: ShoalBadPeer
    interval: 1m
    input_series:
      - {series: 'shoal_peer_bad_chunks_total{cluster="a", pod="n"}', values: '0 0 0 1x20'}
    alert_rule_test:
      - alertname: ShoalBadPeer
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'Peers sent wrong chunks to n'
              description: '1 within an hour; none of them was used.'
  - name: ShoalStoreOverBudget
    interval: 1m
    input_series:
      - {series: 'shoal_store_bytes{cluster="a", pod="n"}', values: '101x10'}
      - {series: 'shoal_store_budget_bytes{cluster="a", pod="n"}', values: '100x10'}
    alert_rule_test:
      - alertname: ShoalStoreOverBudget
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'The store of n is above its budget'
              description: 'It holds 101B.'
  - name: ShoalOverloaded
    interval: 1m
    input_series:
      - {series: 'shoal_overload_refusals_total{cluster="a", pod="n", cause="cpu"}', values: '0+250x20'}
      - {series: 'shoal_overload_refusals_total{cluster="a", pod="n", cause="memory"}', values: '0+1x20'}
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="disk"}', values: '0+750x20'}
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="edge"}', values: '0+250x20'}
    alert_rule_test:
      - alertname: ShoalOverloaded
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, cause: cpu, severity: warning}
            exp_annotations:
              summary: 'n lacks cpu, and refuses requests'
              description: 'It refuses 25% of them.'
  - name: ShoalStoreObjectLimit
    interval: 1m
    input_series:
      - {series: 'shoal_store_bytes{cluster="a", pod="n"}', values: '25x70'}
      - {series: 'shoal_store_budget_bytes{cluster="a", pod="n"}', values: '100x70'}
      - {series: 'shoal_store_objects{cluster="a", pod="n"}', values: '4080x70'}
      - {series: 'shoal_store_objects_max{cluster="a", pod="n"}', values: '4096x70'}
      - {series: 'shoal_store_bytes{cluster="a", pod="full"}', values: '99x70'}
      - {series: 'shoal_store_budget_bytes{cluster="a", pod="full"}', values: '100x70'}
      - {series: 'shoal_store_objects{cluster="a", pod="full"}', values: '4080x70'}
      - {series: 'shoal_store_objects_max{cluster="a", pod="full"}', values: '4096x70'}
      - {series: 'shoal_store_bytes{cluster="a", pod="new"}', values: '25x70'}
      - {series: 'shoal_store_budget_bytes{cluster="a", pod="new"}', values: '100x70'}
      - {series: 'shoal_store_objects{cluster="a", pod="new"}', values: '2000x70'}
      - {series: 'shoal_store_objects_max{cluster="a", pod="new"}', values: '4096x70'}
    alert_rule_test:
      - alertname: ShoalStoreObjectLimit
        eval_time: 65m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: info}
            exp_annotations:
              summary: 'The number of objects limits the store of n'
              description: 'It uses only 25% of its budget.'
  - name: ShoalStoreTooSmall
    interval: 5m
    input_series:
      - {series: 'shoal_store_ghost_hit_bytes_total{cluster="a", pod="n"}', values: '0+30x100'}
      - {series: 'shoal_origin_bytes_total{cluster="a", pod="n"}', values: '0+100x100'}
    alert_rule_test:
      - alertname: ShoalStoreTooSmall
        eval_time: 8h
        exp_alerts:
          - exp_labels: {cluster: a, severity: info}
            exp_annotations:
              summary: 'Larger stores would save much of the origins'' traffic of a'
              description: '30% of it, if the stores were 50 % larger.'
  - name: ShoalSessionDown
    interval: 1m
    input_series:
      - {series: 'shoal_session_up{cluster="a", pod="n"}', values: '0x10'}
      - {series: 'shoal_session_up{cluster="a", pod="m"}', values: '1x10'}
    alert_rule_test:
      - alertname: ShoalSessionDown
        eval_time: 5m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'n has no session with the super-nodes'
              description: 'It may be cut off, so it revalidates what it serves with the origins.'
  - name: ShoalFileDescriptors
    interval: 1m
    input_series:
      - {series: 'process_open_fds{cluster="a", pod="n", instance="i"}', values: '90x20'}
      - {series: 'process_max_fds{cluster="a", pod="n", instance="i"}', values: '100x20'}
      - {series: 'shoal_mode{cluster="a", pod="n", instance="i", mode="hybrid"}', values: '1x20'}
      - {series: 'process_open_fds{instance="other"}', values: '90x20'}
      - {series: 'process_max_fds{instance="other"}', values: '100x20'}
    alert_rule_test:
      - alertname: ShoalFileDescriptors
        eval_time: 10m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, instance: i, severity: warning}
            exp_annotations:
              summary: 'n runs out of file descriptors'
              description: '90% of them are open.'
  - name: ShoalRefusedCalls
    interval: 1m
    input_series:
      - {series: 'shoal_admin_refusals_total{cluster="a", pod="n", reason="token-unknown"}', values: '0+12x60'}
    alert_rule_test:
      - alertname: ShoalRefusedCalls
        eval_time: 30m
        exp_alerts:
          - exp_labels: {cluster: a, pod: n, severity: warning}
            exp_annotations:
              summary: 'Control calls to n are refused'
              description: '200m a second.'
  - name: ShoalOperatorNotLeading
    interval: 1m
    input_series:
      - {series: 'shoal_operator_leading{pod="o"}', values: '0x10'}
    alert_rule_test:
      - alertname: ShoalOperatorNotLeading
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No operator leads'
              description: 'Clusters go on serving, but nobody scales, upgrades or repairs them.'
  - name: ShoalOperatorNotLeading, with nobody left to say so
    interval: 1m
    input_series:
      - {series: 'shoal_operator_leading{pod="o"}', values: '1x10 stale'}
    alert_rule_test:
      - {alertname: ShoalOperatorNotLeading, eval_time: 10m, exp_alerts: []}
      - alertname: ShoalOperatorNotLeading
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'No operator leads'
              description: 'Clusters go on serving, but nobody scales, upgrades or repairs them.'
      - {alertname: ShoalOperatorNotLeading, eval_time: 2h, exp_alerts: []}
  - name: ShoalOperatorFailing
    interval: 1m
    input_series:
      - {series: 'shoal_operator_failures_total{pod="o", kind="CachePool"}', values: '0+6x40'}
    alert_rule_test:
      - alertname: ShoalOperatorFailing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {kind: CachePool, severity: warning}
            exp_annotations:
              summary: 'The operator fails to manage some objects of kind CachePool'
              description: '100m failures a second.'
  - name: ShoalOperatorRunaway
    interval: 1m
    input_series:
      - {series: 'shoal_operator_writes_total{pod="o"}', values: '0+600x40'}
    alert_rule_test:
      - alertname: ShoalOperatorRunaway
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: 'The operator writes all the time'
              description: '10 writes a second; a cluster that is as specified causes none.'
  - name: ShoalOperatorStalled
    interval: 1m
    input_series:
      - series: 'shoal_operator_reconcile_started_timestamp_seconds{pod="o", kind="CachePool"}'
        values: '60x40'
      - series: 'shoal_operator_reconcile_started_timestamp_seconds{pod="o", kind="CacheSite"}'
        values: '0x40'
    alert_rule_test:
      - alertname: ShoalOperatorStalled
        eval_time: 15m
        exp_alerts:
          - exp_labels: {kind: CachePool, pod: o, severity: warning}
            exp_annotations:
              summary: 'The operator has worked on one CachePool for ten minutes'
              description: 'It is 14m 0s by now.'
  - name: ShoalOperatorWithoutDefinitions
    interval: 1m
    input_series:
      - {series: 'shoal_operator_definitions_present{pod="o"}', values: '0x20'}
    alert_rule_test:
      - alertname: ShoalOperatorWithoutDefinitions
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'The API server lacks some of Shoal''s CRDs'
              description: 'The operator is not ready and does nothing.'
  - name: ShoalPinHasTooFewCopies
    interval: 1m
    input_series:
      - {series: 'shoal_pins{cluster="a", pod="n", state="degraded"}', values: '2x20'}
      - {series: 'shoal_pins{cluster="a", pod="m", state="degraded"}', values: '2x20'}
    alert_rule_test:
      - alertname: ShoalPinHasTooFewCopies
        eval_time: 15m
        exp_alerts:
          - exp_labels: {cluster: a, state: degraded, severity: warning}
            exp_annotations:
              summary: 'Pinned content has too few copies'
              description: 'Pins in the state degraded: 2.'
  - name: ShoalStepsWaiting
    interval: 1m
    input_series:
      - {series: 'shoal_operator_waiting_steps{pod="o", kind="CachePool"}', values: '1x100'}
    alert_rule_test:
      - alertname: ShoalStepsWaiting
        eval_time: 90m
        exp_alerts:
          - exp_labels: {kind: CachePool, severity: info}
            exp_annotations:
              summary: 'A step for a CachePool has been waiting for an hour'
              description: 'Its status names the gate.'
  - name: what is recorded
    interval: 1m
    input_series:
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="disk"}', values: '0+80x20'}
      - {series: 'shoal_edge_requests_total{cluster="a", pod="n", tier="origin"}', values: '0+20x20'}
      - {series: 'shoal_origin_requests_total{cluster="a", pod="n"}', values: '0+20x20'}
      - series: 'shoal_site_response_bytes_total{cluster="a", pod="n", site="s", tier="disk"}'
        values: '0+60x20'
      - series: 'shoal_site_response_bytes_total{cluster="a", pod="m", site="s", tier="disk"}'
        values: '0+60x20'
      - {series: 'shoal_site_origin_bytes_total{cluster="a", pod="n", site="s"}', values: '0+30x20'}
      - {series: 'shoal_edge_response_bytes_total{cluster="a", pod="n", tier="disk"}', values: '0+300x20'}
      - {series: 'shoal_edge_response_bytes_total{cluster="a", pod="n", tier="origin"}', values: '0+100x20'}
      - {series: 'shoal_origin_bytes_total{cluster="a", pod="n"}', values: '0+100x20'}
    promql_expr_test:
      - expr: shoal:offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:offload:ratio5m{cluster="a"}', value: 0.75}
      - expr: shoal:request_offload:ratio5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:request_offload:ratio5m{cluster="a"}', value: 0.8}
      - expr: shoal:site_response_bytes:rate5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:site_response_bytes:rate5m{cluster="a", site="s"}', value: 2}
      - expr: shoal:site_origin_bytes:rate5m
        eval_time: 15m
        exp_samples:
          - {labels: 'shoal:site_origin_bytes:rate5m{cluster="a", site="s"}', value: 0.5}
