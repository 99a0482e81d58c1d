# Recording rules and alerts for Prometheus. `cluster` and `pod` come from the scrape: the chart's
# PodMonitor sets both, and `namespace`; a scrape configuration of one's own should set the first two.
# Every alert has a heading in docs/alerts.md.
groups:
  - name: shoal.records
    rules:
      - record: shoal:member_up
        # `up` of the members: the targets that have exported a mode, and those of the job `shoal`.
        # The rule reads its own result, so it remembers a dead member for as long as it is a target.
        expr: |
          up{job="shoal", cluster!=""}
            or (up and on (job, instance, pod) (shoal_mode or last_over_time(shoal:member_up[1h])))
      - record: shoal:edge_requests:rate5m
        expr: sum by (namespace, cluster, tier) (rate(shoal_edge_requests_total[5m]))
      - record: shoal:edge_response_bytes:rate5m
        expr: sum by (namespace, cluster, tier) (rate(shoal_edge_response_bytes_total[5m]))
      - record: shoal:origin_bytes:rate5m
        expr: sum by (namespace, cluster) (rate(shoal_origin_bytes_total[5m]))
      - record: shoal:offload:ratio5m
        expr: |
          clamp_min(1 - shoal:origin_bytes:rate5m
            / (sum by (namespace, cluster) (shoal:edge_response_bytes:rate5m{tier!="edge"}) > 0), 0)
      - record: shoal:request_offload:ratio5m
        # Refusals, Shoal's redirects, 5xx and health checks are no offload. Only the sites' counters
        # show that, but a scrape may drop them. `or` adds series that may be missing, unless the
        # series before it have the same labels.
        expr: |
          sum by (namespace, cluster) (clamp_min(
            sum by (namespace, cluster, site) (
              rate(shoal_site_requests_total[5m]) or -rate(shoal_site_refusals_total[5m])
                or label_replace(-rate(shoal_site_own_redirects_total[5m]), "tier", "redirect", "", ""))
            - (sum by (namespace, cluster, site) (rate(shoal_site_responses_total{class="5xx"}[5m])
                  or rate(shoal_site_origin_responses_total{class!="5xx"}[5m])
                  or -rate(shoal_site_origin_throttled_total[5m]))
                > sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total[5m]))
              or sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total[5m]))), 0))
            / (sum by (namespace, cluster) (rate(shoal_site_requests_total[5m])) > 0)
          or clamp_min(1 - (sum by (namespace, cluster) (rate(shoal_edge_server_errors_total[5m]))
                > sum by (namespace, cluster) (rate(shoal_origin_requests_total[5m]))
              or sum by (namespace, cluster) (rate(shoal_origin_requests_total[5m])))
            / ((sum by (namespace, cluster) (rate(shoal_site_requests_total[5m]))
              or sum by (namespace, cluster) (shoal:edge_requests:rate5m)) > 0), 0)
      - record: shoal:site_response_bytes:rate5m
        expr: sum by (namespace, cluster, site) (rate(shoal_site_response_bytes_total[5m]))
      - record: shoal:site_origin_bytes:rate5m
        expr: sum by (namespace, cluster, site) (rate(shoal_site_origin_bytes_total[5m]))
      - record: shoal:edge_errors:ratio5m
        # Nodes of earlier versions count only the errors that they generate.
        expr: |
          sum by (namespace, cluster) (
            rate(shoal_edge_server_errors_total[5m]) or rate(shoal_edge_errors_total[5m]))
            / (sum by (namespace, cluster) (shoal:edge_requests:rate5m) > 0)
      - record: shoal:edge_first_byte_seconds:p99_5m
        expr: |
          histogram_quantile(0.99,
            sum by (namespace, cluster, le) (rate(shoal_edge_first_byte_seconds_bucket[5m])))
      - record: shoal:index_sync_seconds:p99_5m
        expr: |
          histogram_quantile(0.99,
            sum by (namespace, cluster, pod, le) (rate(shoal_index_sync_seconds_bucket[5m])))

  - name: shoal.scrapes
    rules:
      - alert: ShoalClusterNotScraped
        expr: |
          count by (namespace, cluster) (last_over_time(shoal:member_up[1h]))
            unless on (namespace, cluster) shoal:member_up == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus reaches no member of {{ $labels.cluster }}
          description: All members are down or unreachable, so no other alert can fire for them.
      - alert: ShoalMemberNotScraped
        expr: shoal:member_up == 0 and on (namespace, cluster) shoal:member_up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus does not reach {{ $labels.pod }} of {{ $labels.cluster }}
          description: The member is down, or its admin listener {{ $labels.instance }} is unreachable.

  - name: shoal.clients
    rules:
      - alert: ShoalErrors
        expr: shoal:edge_errors:ratio5m > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Clients of {{ $labels.cluster }} get errors from Shoal
          description: '{{ $value | humanizePercentage }} of the requests get a status of 500 or more.'
      - alert: ShoalOverloaded
        expr: |
          sum by (namespace, cluster, pod, cause) (rate(shoal_overload_refusals_total[5m]))
            / ignoring (cause) group_left
              sum by (namespace, cluster, pod) (rate(shoal_edge_requests_total[5m])) > 0.01
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.pod }} lacks {{ $labels.cause }}, and refuses requests'
          description: It refuses {{ $value | humanizePercentage }} of them.
      - alert: ShoalSlowFirstByte
        expr: shoal:edge_first_byte_seconds:p99_5m > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Clients of {{ $labels.cluster }} wait long for the first byte
          description: One request in a hundred waits {{ $value | humanizeDuration }} or longer.
      - alert: ShoalOriginFailing
        expr: |
          sum by (namespace, cluster, site) (
            rate(shoal_site_origin_failures_total[5m])
              or rate(shoal_site_origin_responses_total{class="5xx"}[5m]))
            / (sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total[5m])) > 0)
            > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The origins of site {{ $labels.site }} fail
          description: '{{ $value | humanizePercentage }} of the requests to them fail.'
      - alert: ShoalOriginThrottling
        expr: |
          sum by (namespace, cluster, site) (rate(shoal_site_origin_throttled_total[5m]))
            / (sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total[5m])) > 0)
            > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The origins of site {{ $labels.site }} limit its requests
          description: '{{ $value | humanizePercentage }} of the requests to them get 429.'
      - alert: ShoalAccessLinesLost
        expr: sum by (namespace, cluster, pod) (rate(shoal_edge_access_lines_lost_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The access log of {{ $labels.pod }} has gaps
          description: '{{ $value | humanize }} lines a second are dropped.'

  - name: shoal.index
    rules:
      - record: shoal:no_quorum
        # Present while a cluster has no quorum. If all super-nodes are down, only the nodes' mode
        # shows it.
        expr: |
          (sum by (namespace, cluster) (shoal_index_leader) == bool 0
            or min by (namespace, cluster) (shoal_mode{mode="pure"})) == 1
      - alert: ShoalNoLeader
        expr: shoal:no_quorum
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The super-nodes of {{ $labels.cluster }} have no quorum
          description:
            Purges, site changes, pins and joins wait. Nodes that reach most other nodes keep caching.
      - alert: ShoalWithoutTier
        expr: |
          max by (namespace, cluster, pod) (shoal_mode{mode="pure"}) == 1
            unless on (namespace, cluster) shoal:no_quorum
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.pod }} reaches no super-node'
          description: Unless most nodes reach none either, it revalidates what it serves with the origins.
      - alert: ShoalPurgesFail
        expr: max by (namespace, cluster) (shoal_index_purge_blockers) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Purges fail in {{ $labels.cluster }}
          description: '{{ $value }} nodes cannot confirm a purge; `shoal status` names them.'
      - alert: ShoalRegionBehind
        expr: max by (namespace, cluster, site, region) (shoal_region_behind_seconds) > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Region {{ $labels.region }} of site {{ $labels.site }} is behind
          description: It has confirmed no purge for {{ $value | humanizeDuration }}, so the site's purges fail.
      - alert: ShoalLeaderChanges
        expr: max by (namespace, cluster) (increase(shoal_index_leader_changes_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: The super-nodes of {{ $labels.cluster }} change their leader often
          description: '{{ $value | humanize }} changes within 15 minutes.'
      - alert: ShoalIndexMismatch
        expr: sum by (namespace, cluster, pod) (increase(shoal_index_digest_mismatches_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: The index of {{ $labels.pod }} differs from the others'
          description: It stops serving and is rebuilt from a snapshot.
      - alert: ShoalIndexBehind
        expr: |
          (max by (namespace, cluster) (shoal_index_applied_position)
            - on (namespace, cluster) group_right
              max by (namespace, cluster, pod) (shoal_index_applied_position > 0)) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The index of {{ $labels.pod }} falls behind
          description: It is {{ $value | humanize }} positions behind.
      - alert: ShoalSlowLog
        expr: |
          shoal:index_sync_seconds:p99_5m > 0.1 or
            max by (namespace, cluster, pod) (shoal_index_disk_delay_seconds) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Writes to the log of {{ $labels.pod }} are slow
          description: One sync in a hundred takes {{ $value | humanizeDuration }} or longer.
      - alert: ShoalVotersMissing
        # A single server has no other member that could vote.
        expr: |
          max by (namespace, cluster) (shoal_selection_voters)
            < max by (namespace, cluster) (shoal_selection_wanted)
          unless max by (namespace, cluster) (sum without (state) (shoal_index_members)) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The tier of {{ $labels.cluster }} has too few voters
          description: It has {{ $value }}, and no other member can become one.
      - alert: ShoalMemberLost
        expr: max by (namespace, cluster) (shoal_index_members{state="down"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.cluster }} has lost members'
          description: '{{ $value }} are down without a graceful stop.'

  - name: shoal.nodes
    rules:
      - alert: ShoalDiskFull
        expr: shoal_disk_free_bytes / (shoal_disk_size_bytes > 0) < 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.pod }} is nearly full
          description: '{{ $value | humanizePercentage }} of it is free.'
      - alert: ShoalNotStoring
        expr: shoal_store_writable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.pod }} refuses writes
          description: Nothing new is stored, and origins get more requests.
      - alert: ShoalCertificateEnding
        expr: |
          (shoal_certificate_not_after_timestamp_seconds - time()
            < 0.2 * (shoal_certificate_not_after_timestamp_seconds
              - shoal_certificate_not_before_timestamp_seconds))
          and shoal_certificate_not_after_timestamp_seconds - time() < 1209600
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            A certificate of {{ $labels.pod }}
            {{ if gt $value 0.0 }}expires soon{{ else }}has expired{{ end }}
          description: >-
            Replace its {{ $labels.certificate }}
            certificate{{ if gt $value 0.0 }} within {{ $value | humanizeDuration }}{{ end }}.
      - alert: ShoalClockSkew
        expr: abs(shoal_clock_skew_seconds) > 30 or abs(shoal_index_clock_skew_seconds) > 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.pod }} differs from that of the super-nodes
          description: The difference is {{ $value | humanizeDuration }}.
      - alert: ShoalCorruptChunks
        expr: sum by (namespace, cluster, pod) (increase(shoal_store_corrupt_chunks_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.pod }} returns damaged data
          description: '{{ $value | humanize }} chunks within an hour; none of them was served.'
      - alert: ShoalBadPeer
        expr: sum by (namespace, cluster, pod) (increase(shoal_peer_bad_chunks_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Peers sent wrong chunks to {{ $labels.pod }}
          description: '{{ $value | humanize }} within an hour; none of them was used.'
      - alert: ShoalStoreOverBudget
        expr: shoal_store_bytes > shoal_store_budget_bytes
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The store of {{ $labels.pod }} is above its budget
          description: It holds {{ $value | humanize1024 }}B.
      - alert: ShoalStoreObjectLimit
        expr: |
          shoal_store_bytes / shoal_store_budget_bytes < 0.9
            and shoal_store_objects >= 0.99 * shoal_store_objects_max
        for: 1h
        labels: {severity: info}
        annotations:
          summary: The number of objects limits the store of {{ $labels.pod }}
          description: It uses only {{ $value | humanizePercentage }} of its budget.
      - alert: ShoalStoreTooSmall
        expr: |
          sum by (namespace, cluster) (rate(shoal_store_ghost_hit_bytes_total[6h]))
            / (sum by (namespace, cluster) (rate(shoal_origin_bytes_total[6h])) > 0) > 0.2
        for: 1h
        labels: {severity: info}
        annotations:
          summary: Larger stores would save much of the origins' traffic of {{ $labels.cluster }}
          description: '{{ $value | humanizePercentage }} of it, if the stores were 50 % larger.'
      - alert: ShoalPinHasTooFewCopies
        expr: max by (namespace, cluster, state) (shoal_pins{state=~"degraded|lost"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Pinned content has too few copies
          description: 'Pins in the state {{ $labels.state }}: {{ $value }}.'
      - alert: ShoalSessionDown
        expr: |
          min by (namespace, cluster, pod) (shoal_session_up) == 0
            unless on (namespace, cluster, pod) shoal_knows_all_purges == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.pod }} has no session with the super-nodes'
          description: It may be cut off, so it revalidates what it serves with the origins.
      - alert: ShoalFileDescriptors
        expr: |
          (process_open_fds / process_max_fds > 0.8) and on (instance) shoal_mode
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.pod }} runs out of file descriptors'
          description: '{{ $value | humanizePercentage }} of them are open.'
      - alert: ShoalRefusedCalls
        expr: sum by (namespace, cluster, pod) (rate(shoal_admin_refusals_total[10m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Control calls to {{ $labels.pod }} are refused
          description: '{{ $value | humanize }} a second.'

  - name: shoal.operator
    rules:
      - alert: ShoalOperatorNotLeading
        expr: |
          (sum(shoal_operator_leading)
            or 0 * count(count_over_time(shoal_operator_leading[1h]))) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: No operator leads
          description: Clusters go on serving, but nobody scales, upgrades or repairs them.
      - alert: ShoalOperatorFailing
        expr: sum by (kind) (rate(shoal_operator_failures_total[10m])) > 0.05
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The operator fails to manage some objects of kind {{ $labels.kind }}
          description: '{{ $value | humanize }} failures a second.'
      - alert: ShoalOperatorRunaway
        expr: sum(rate(shoal_operator_writes_total[5m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The operator writes all the time
          description: '{{ $value | humanize }} writes a second; a cluster that is as specified causes none.'
      - alert: ShoalOperatorStalled
        expr: |
          (time() - (shoal_operator_reconcile_started_timestamp_seconds > 0)) > 600
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The operator has worked on one {{ $labels.kind }} for ten minutes
          description: It is {{ $value | humanizeDuration }} by now.
      - alert: ShoalOperatorWithoutDefinitions
        expr: min(shoal_operator_definitions_present) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The API server lacks some of Shoal's CRDs
          description: The operator is not ready and does nothing.
      - alert: ShoalStepsWaiting
        expr: sum by (kind) (shoal_operator_waiting_steps) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: A step for a {{ $labels.kind }} has been waiting for an hour
          description: Its status names the gate.
