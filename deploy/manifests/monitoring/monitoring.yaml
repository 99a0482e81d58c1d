# Written by deploy/manifests/render.sh from deploy/helm/shoal: change that.
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: shoal-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: operator
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: shoal
      app.kubernetes.io/instance: shoal
      app.kubernetes.io/component: operator
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
---
# Scrapes each member under its own name: dashboards identify members by `pod` and clusters by `cluster`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: shoal-members
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: cluster
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: shoal
      shoal.dev/cluster: shoal
  podMetricsEndpoints:
    - port: admin
      interval: 15s
      relabelings:
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_shoal_dev_cluster]
          targetLabel: cluster
        - action: replace
          sourceLabels: [__meta_kubernetes_pod_label_shoal_dev_pool]
          targetLabel: pool
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: shoal
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
spec:
  groups:
  - name: shoal.records
    rules:
    - expr: |
        up{job="shoal", cluster!=""}
          or (up and on (job, instance, pod) (shoal_mode or last_over_time(shoal:member_up[1h])))
      record: shoal:member_up
    - expr: sum by (namespace, cluster, tier) (rate(shoal_edge_requests_total[5m]))
      record: shoal:edge_requests:rate5m
    - expr: sum by (namespace, cluster, tier) (rate(shoal_edge_response_bytes_total[5m]))
      record: shoal:edge_response_bytes:rate5m
    - expr: sum by (namespace, cluster) (rate(shoal_origin_bytes_total[5m]))
      record: shoal:origin_bytes:rate5m
    - expr: |
        clamp_min(1 - shoal:origin_bytes:rate5m
          / (sum by (namespace, cluster) (shoal:edge_response_bytes:rate5m{tier!="edge"}) > 0), 0)
      record: shoal:offload:ratio5m
    - expr: |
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
      record: shoal:request_offload:ratio5m
    - expr: sum by (namespace, cluster, site) (rate(shoal_site_response_bytes_total[5m]))
      record: shoal:site_response_bytes:rate5m
    - expr: sum by (namespace, cluster, site) (rate(shoal_site_origin_bytes_total[5m]))
      record: shoal:site_origin_bytes:rate5m
    - expr: |
        sum by (namespace, cluster) (
          rate(shoal_edge_server_errors_total[5m]) or rate(shoal_edge_errors_total[5m]))
          / (sum by (namespace, cluster) (shoal:edge_requests:rate5m) > 0)
      record: shoal:edge_errors:ratio5m
    - expr: |
        histogram_quantile(0.99,
          sum by (namespace, cluster, le) (rate(shoal_edge_first_byte_seconds_bucket[5m])))
      record: shoal:edge_first_byte_seconds:p99_5m
    - expr: |
        histogram_quantile(0.99,
          sum by (namespace, cluster, pod, le) (rate(shoal_index_sync_seconds_bucket[5m])))
      record: shoal:index_sync_seconds:p99_5m
  - name: shoal.scrapes
    rules:
    - alert: ShoalClusterNotScraped
      annotations:
        description: All members are down or unreachable, so no other alert can fire
          for them.
        summary: Prometheus reaches no member of {{ $labels.cluster }}
      expr: |
        count by (namespace, cluster) (last_over_time(shoal:member_up[1h]))
          unless on (namespace, cluster) shoal:member_up == 1
      for: 2m
      labels:
        severity: critical
    - alert: ShoalMemberNotScraped
      annotations:
        description: The member is down, or its admin listener {{ $labels.instance }}
          is unreachable.
        summary: Prometheus does not reach {{ $labels.pod }} of {{ $labels.cluster }}
      expr: shoal:member_up == 0 and on (namespace, cluster) shoal:member_up == 1
      for: 5m
      labels:
        severity: warning
  - name: shoal.clients
    rules:
    - alert: ShoalErrors
      annotations:
        description: '{{ $value | humanizePercentage }} of the requests get a status
          of 500 or more.'
        summary: Clients of {{ $labels.cluster }} get errors from Shoal
      expr: shoal:edge_errors:ratio5m > 0.01
      for: 5m
      labels:
        severity: critical
    - alert: ShoalOverloaded
      annotations:
        description: It refuses {{ $value | humanizePercentage }} of them.
        summary: '{{ $labels.pod }} lacks {{ $labels.cause }}, and refuses requests'
      expr: |
        sum by (namespace, cluster, pod, cause) (rate(shoal_overload_refusals_total[5m]))
          / ignoring (cause) group_left
            sum by (namespace, cluster, pod) (rate(shoal_edge_requests_total[5m])) > 0.01
      for: 5m
      labels:
        severity: warning
    - alert: ShoalSlowFirstByte
      annotations:
        description: One request in a hundred waits {{ $value | humanizeDuration }}
          or longer.
        summary: Clients of {{ $labels.cluster }} wait long for the first byte
      expr: shoal:edge_first_byte_seconds:p99_5m > 1
      for: 15m
      labels:
        severity: warning
    - alert: ShoalOriginFailing
      annotations:
        description: '{{ $value | humanizePercentage }} of the requests to them fail.'
        summary: The origins of site {{ $labels.site }} fail
      expr: |
        sum by (namespace, cluster, site) (
          rate(shoal_site_origin_failures_total[5m])
            or rate(shoal_site_origin_responses_total{class="5xx"}[5m]))
          / (sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total[5m])) > 0)
          > 0.05
      for: 5m
      labels:
        severity: warning
    - alert: ShoalOriginThrottling
      annotations:
        description: '{{ $value | humanizePercentage }} of the requests to them get
          429.'
        summary: The origins of site {{ $labels.site }} limit its requests
      expr: |
        sum by (namespace, cluster, site) (rate(shoal_site_origin_throttled_total[5m]))
          / (sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total[5m])) > 0)
          > 0.05
      for: 5m
      labels:
        severity: warning
    - alert: ShoalAccessLinesLost
      annotations:
        description: '{{ $value | humanize }} lines a second are dropped.'
        summary: The access log of {{ $labels.pod }} has gaps
      expr: sum by (namespace, cluster, pod) (rate(shoal_edge_access_lines_lost_total[5m]))
        > 0
      for: 5m
      labels:
        severity: warning
  - name: shoal.index
    rules:
    - expr: |
        (sum by (namespace, cluster) (shoal_index_leader) == bool 0
          or min by (namespace, cluster) (shoal_mode{mode="pure"})) == 1
      record: shoal:no_quorum
    - alert: ShoalNoLeader
      annotations:
        description: Purges, site changes, pins and joins wait. Nodes that reach most
          other nodes keep caching.
        summary: The super-nodes of {{ $labels.cluster }} have no quorum
      expr: shoal:no_quorum
      for: 1m
      labels:
        severity: critical
    - alert: ShoalWithoutTier
      annotations:
        description: Unless most nodes reach none either, it revalidates what it serves
          with the origins.
        summary: '{{ $labels.pod }} reaches no super-node'
      expr: |
        max by (namespace, cluster, pod) (shoal_mode{mode="pure"}) == 1
          unless on (namespace, cluster) shoal:no_quorum
      for: 2m
      labels:
        severity: critical
    - alert: ShoalPurgesFail
      annotations:
        description: '{{ $value }} nodes cannot confirm a purge; `shoal status` names
          them.'
        summary: Purges fail in {{ $labels.cluster }}
      expr: max by (namespace, cluster) (shoal_index_purge_blockers) > 0
      for: 1m
      labels:
        severity: critical
    - alert: ShoalRegionBehind
      annotations:
        description: It has confirmed no purge for {{ $value | humanizeDuration }},
          so the site's purges fail.
        summary: Region {{ $labels.region }} of site {{ $labels.site }} is behind
      expr: max by (namespace, cluster, site, region) (shoal_region_behind_seconds)
        > 30
      for: 1m
      labels:
        severity: critical
    - alert: ShoalLeaderChanges
      annotations:
        description: '{{ $value | humanize }} changes within 15 minutes.'
        summary: The super-nodes of {{ $labels.cluster }} change their leader often
      expr: max by (namespace, cluster) (increase(shoal_index_leader_changes_total[15m]))
        > 5
      labels:
        severity: warning
    - alert: ShoalIndexMismatch
      annotations:
        description: It stops serving and is rebuilt from a snapshot.
        summary: The index of {{ $labels.pod }} differs from the others'
      expr: sum by (namespace, cluster, pod) (increase(shoal_index_digest_mismatches_total[1h]))
        > 0
      labels:
        severity: critical
    - alert: ShoalIndexBehind
      annotations:
        description: It is {{ $value | humanize }} positions behind.
        summary: The index of {{ $labels.pod }} falls behind
      expr: |
        (max by (namespace, cluster) (shoal_index_applied_position)
          - on (namespace, cluster) group_right
            max by (namespace, cluster, pod) (shoal_index_applied_position > 0)) > 10000
      for: 5m
      labels:
        severity: warning
    - alert: ShoalSlowLog
      annotations:
        description: One sync in a hundred takes {{ $value | humanizeDuration }} or
          longer.
        summary: Writes to the log of {{ $labels.pod }} are slow
      expr: |
        shoal:index_sync_seconds:p99_5m > 0.1 or
          max by (namespace, cluster, pod) (shoal_index_disk_delay_seconds) > 0.1
      for: 10m
      labels:
        severity: warning
    - alert: ShoalVotersMissing
      annotations:
        description: It has {{ $value }}, and no other member can become one.
        summary: The tier of {{ $labels.cluster }} has too few voters
      expr: |
        max by (namespace, cluster) (shoal_selection_voters)
          < max by (namespace, cluster) (shoal_selection_wanted)
        unless max by (namespace, cluster) (sum without (state) (shoal_index_members)) == 1
      for: 10m
      labels:
        severity: warning
    - alert: ShoalMemberLost
      annotations:
        description: '{{ $value }} are down without a graceful stop.'
        summary: '{{ $labels.cluster }} has lost members'
      expr: max by (namespace, cluster) (shoal_index_members{state="down"}) > 0
      for: 5m
      labels:
        severity: warning
  - name: shoal.nodes
    rules:
    - alert: ShoalDiskFull
      annotations:
        description: '{{ $value | humanizePercentage }} of it is free.'
        summary: The disk of {{ $labels.pod }} is nearly full
      expr: shoal_disk_free_bytes / (shoal_disk_size_bytes > 0) < 0.05
      for: 10m
      labels:
        severity: warning
    - alert: ShoalNotStoring
      annotations:
        description: Nothing new is stored, and origins get more requests.
        summary: The disk of {{ $labels.pod }} refuses writes
      expr: shoal_store_writable == 0
      for: 2m
      labels:
        severity: warning
    - alert: ShoalCertificateEnding
      annotations:
        description: Replace its {{ $labels.certificate }} certificate{{ if gt $value
          0.0 }} within {{ $value | humanizeDuration }}{{ end }}.
        summary: A certificate of {{ $labels.pod }} {{ if gt $value 0.0 }}expires soon{{
          else }}has expired{{ end }}
      expr: |
        (shoal_certificate_not_after_timestamp_seconds - time()
          < 0.2 * (shoal_certificate_not_after_timestamp_seconds
            - shoal_certificate_not_before_timestamp_seconds))
        and shoal_certificate_not_after_timestamp_seconds - time() < 1209600
      for: 10m
      labels:
        severity: critical
    - alert: ShoalClockSkew
      annotations:
        description: The difference is {{ $value | humanizeDuration }}.
        summary: The clock of {{ $labels.pod }} differs from that of the super-nodes
      expr: abs(shoal_clock_skew_seconds) > 30 or abs(shoal_index_clock_skew_seconds)
        > 30
      for: 5m
      labels:
        severity: warning
    - alert: ShoalCorruptChunks
      annotations:
        description: '{{ $value | humanize }} chunks within an hour; none of them was
          served.'
        summary: The disk of {{ $labels.pod }} returns damaged data
      expr: sum by (namespace, cluster, pod) (increase(shoal_store_corrupt_chunks_total[1h]))
        > 0
      labels:
        severity: warning
    - alert: ShoalBadPeer
      annotations:
        description: '{{ $value | humanize }} within an hour; none of them was used.'
        summary: Peers sent wrong chunks to {{ $labels.pod }}
      expr: sum by (namespace, cluster, pod) (increase(shoal_peer_bad_chunks_total[1h]))
        > 0
      labels:
        severity: warning
    - alert: ShoalStoreOverBudget
      annotations:
        description: It holds {{ $value | humanize1024 }}B.
        summary: The store of {{ $labels.pod }} is above its budget
      expr: shoal_store_bytes > shoal_store_budget_bytes
      for: 2m
      labels:
        severity: warning
    - alert: ShoalStoreObjectLimit
      annotations:
        description: It uses only {{ $value | humanizePercentage }} of its budget.
        summary: The number of objects limits the store of {{ $labels.pod }}
      expr: |
        shoal_store_bytes / shoal_store_budget_bytes < 0.9
          and shoal_store_objects >= 0.99 * shoal_store_objects_max
      for: 1h
      labels:
        severity: info
    - alert: ShoalStoreTooSmall
      annotations:
        description: '{{ $value | humanizePercentage }} of it, if the stores were 50
          % larger.'
        summary: Larger stores would save much of the origins' traffic of {{ $labels.cluster
          }}
      expr: |
        sum by (namespace, cluster) (rate(shoal_store_ghost_hit_bytes_total[6h]))
          / (sum by (namespace, cluster) (rate(shoal_origin_bytes_total[6h])) > 0) > 0.2
      for: 1h
      labels:
        severity: info
    - alert: ShoalPinHasTooFewCopies
      annotations:
        description: 'Pins in the state {{ $labels.state }}: {{ $value }}.'
        summary: Pinned content has too few copies
      expr: max by (namespace, cluster, state) (shoal_pins{state=~"degraded|lost"})
        > 0
      for: 10m
      labels:
        severity: warning
    - alert: ShoalSessionDown
      annotations:
        description: It may be cut off, so it revalidates what it serves with the origins.
        summary: '{{ $labels.pod }} has no session with the super-nodes'
      expr: |
        min by (namespace, cluster, pod) (shoal_session_up) == 0
          unless on (namespace, cluster, pod) shoal_knows_all_purges == 1
      for: 2m
      labels:
        severity: warning
    - alert: ShoalFileDescriptors
      annotations:
        description: '{{ $value | humanizePercentage }} of them are open.'
        summary: '{{ $labels.pod }} runs out of file descriptors'
      expr: |
        (process_open_fds / process_max_fds > 0.8) and on (instance) shoal_mode
      for: 5m
      labels:
        severity: warning
    - alert: ShoalRefusedCalls
      annotations:
        description: '{{ $value | humanize }} a second.'
        summary: Control calls to {{ $labels.pod }} are refused
      expr: sum by (namespace, cluster, pod) (rate(shoal_admin_refusals_total[10m]))
        > 0.1
      for: 10m
      labels:
        severity: warning
  - name: shoal.operator
    rules:
    - alert: ShoalOperatorNotLeading
      annotations:
        description: Clusters go on serving, but nobody scales, upgrades or repairs
          them.
        summary: No operator leads
      expr: |
        (sum(shoal_operator_leading)
          or 0 * count(count_over_time(shoal_operator_leading[1h]))) == 0
      for: 2m
      labels:
        severity: warning
    - alert: ShoalOperatorFailing
      annotations:
        description: '{{ $value | humanize }} failures a second.'
        summary: The operator fails to manage some objects of kind {{ $labels.kind }}
      expr: sum by (kind) (rate(shoal_operator_failures_total[10m])) > 0.05
      for: 15m
      labels:
        severity: warning
    - alert: ShoalOperatorRunaway
      annotations:
        description: '{{ $value | humanize }} writes a second; a cluster that is as
          specified causes none.'
        summary: The operator writes all the time
      expr: sum(rate(shoal_operator_writes_total[5m])) > 5
      for: 10m
      labels:
        severity: warning
    - alert: ShoalOperatorStalled
      annotations:
        description: It is {{ $value | humanizeDuration }} by now.
        summary: The operator has worked on one {{ $labels.kind }} for ten minutes
      expr: |
        (time() - (shoal_operator_reconcile_started_timestamp_seconds > 0)) > 600
      for: 1m
      labels:
        severity: warning
    - alert: ShoalOperatorWithoutDefinitions
      annotations:
        description: The operator is not ready and does nothing.
        summary: The API server lacks some of Shoal's CRDs
      expr: min(shoal_operator_definitions_present) == 0
      for: 5m
      labels:
        severity: critical
    - alert: ShoalStepsWaiting
      annotations:
        description: Its status names the gate.
        summary: A step for a {{ $labels.kind }} has been waiting for an hour
      expr: sum by (kind) (shoal_operator_waiting_steps) > 0
      for: 1h
      labels:
        severity: info
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-dashboard-nodes
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
    grafana_dashboard: "1"
data:
  nodes.json: |
    {
     "uid": "shoal-nodes",
     "title": "Shoal: nodes",
     "tags": [
      "shoal"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "graphTooltip": 1,
     "refresh": "30s",
     "timezone": "browser",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "query": "label_values(shoal_mode, namespace)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\"}, cluster)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pool",
        "label": "Pool",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\"}, pool)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pod",
        "label": "Member",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\"}, pod)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "annotations": {
      "list": [
       {
        "name": "Alerts",
        "enable": true,
        "iconColor": "red",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "expr": "ALERTS{alertname=~\"Shoal.+\", alertstate=\"firing\"}",
        "step": "60s",
        "titleFormat": "{{alertname}}",
        "textFormat": "{{cluster}} {{pod}}"
       }
      ]
     },
     "links": [
      {
       "type": "dashboards",
       "icon": "dashboard",
       "tags": [
        "shoal"
       ],
       "tooltip": "",
       "asDropdown": false,
       "targetBlank": false,
       "keepTime": true,
       "includeVars": true,
       "title": "Shoal"
      }
     ],
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "Which node is overloaded?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Time to first byte, p99",
       "description": "One request in a hundred waits longer than this for its response headers.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le, namespace, cluster, pod) (rate(shoal_edge_first_byte_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval])))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "5xx generated by Shoal",
       "description": "On one node, the cause is usually that node; on all of them, an origin.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_edge_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Refused in overload",
       "description": "Requests that got 503 because the node lacked CPU time or memory. Add nodes, or raise that limit.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (pod, cause) (rate(shoal_overload_refusals_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}: {{cause}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Requests",
       "description": "Client requests, by node.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Delivered",
       "description": "Body bytes to clients, by node.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (rate(shoal_edge_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 8,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Client connections",
       "description": "Open now.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "shoal_edge_connections{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 8,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "CPU, in cores",
       "description": "Compare it with the pod's request and limit. Members count whole seconds, so small values jump.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "rate(process_cpu_seconds_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]) and on (instance) shoal_mode",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 15,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Memory",
       "description": "Resident, of the whole process.",
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_resident_memory_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} and on (instance) shoal_mode",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 6,
        "y": 15,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Memory for transfers",
       "description": "The share of the budget for transfers that is held. Raise the memory limit if it is usually above half.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "max": 1,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (shoal_memory_held_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) / (sum by (namespace, cluster, pod) (shoal_memory_budget_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0)",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 15,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Open files, of the limit",
       "description": "Connections count, too. ShoalFileDescriptors fires above 80 %.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "max": 1,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_open_fds{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} / process_max_fds{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} and on (instance) shoal_mode",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 18,
        "y": 15,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 12,
       "type": "row",
       "title": "Which node has a fault?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 22,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Nodes that are cut off or cannot store",
       "description": "A node that may have missed a purge revalidates with the origins. One whose disk refuses writes passes responses through.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", mode=\"pure\"} unless on (namespace, cluster, instance) shoal_member_info{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", role=\"super\"}) > 0",
         "legendFormat": "{{pod}}: no quorum"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(1 - shoal_knows_all_purges{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0",
         "legendFormat": "{{pod}}: may miss purges"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(1 - shoal_store_writable{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0",
         "legendFormat": "{{pod}}: disk refuses writes"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 23,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Corrupt chunks and dropped log lines",
       "description": "Corrupt chunks are never served, and indicate a failing disk. Lines are dropped if the disk of the access log is too slow.",
       "fieldConfig": {
        "defaults": {
         "unit": "cps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_store_corrupt_chunks_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}: corrupt chunks"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_edge_access_lines_lost_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}: log lines"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 23,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "Time to certificate expiry",
       "description": "Of each member's first certificate to expire. The operator renews those that it issues after two thirds of their validity.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "No certificate reported",
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "min by (namespace, cluster, pod) (shoal_certificate_not_after_timestamp_seconds{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) - time()",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 23,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 16,
       "type": "row",
       "title": "Would more disk save more?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 30,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 17,
       "type": "bargauge",
       "title": "Miss curve: misses by size of the stores",
       "description": "Estimated misses with less or more disk, in the time that the dashboard shows. The present size is 100 %. Where the bars are level, more disk saves nothing.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "color": {
          "mode": "fixed",
          "fixedColor": "blue"
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "orientation": "vertical",
        "displayMode": "basic",
        "text": {
         "titleSize": 14,
         "valueSize": 14
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"10\"}[$__range]))",
         "legendFormat": "10 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"25\"}[$__range]))",
         "legendFormat": "25 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"35\"}[$__range]))",
         "legendFormat": "35 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "D",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"50\"}[$__range]))",
         "legendFormat": "50 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "E",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"66\"}[$__range]))",
         "legendFormat": "66 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "F",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"80\"}[$__range]))",
         "legendFormat": "80 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "G",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"100\"}[$__range]))",
         "legendFormat": "100 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "H",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"125\"}[$__range]))",
         "legendFormat": "125 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "I",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"150\"}[$__range]))",
         "legendFormat": "150 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "J",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"200\"}[$__range]))",
         "legendFormat": "200 %",
         "instant": true,
         "range": false
        },
        {
         "refId": "K",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_store_estimated_miss_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", size_percent=\"300\"}[$__range]))",
         "legendFormat": "300 %",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 31,
        "w": 16,
        "h": 7
       }
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "Evicted",
       "description": "Bytes evicted to make room for new objects.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (rate(shoal_store_evicted_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 31,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 19,
       "type": "timeseries",
       "title": "Store usage, of the budget",
       "description": "A full store is normal for a cache. It must not exceed its budget.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "shoal_store_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} / shoal_store_budget_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 38,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Objects, of the limit",
       "description": "At 100 %, a node evicts objects although its budget has room.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "shoal_store_objects{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} / shoal_store_objects_max{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 38,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 21,
       "type": "timeseries",
       "title": "Disk usage",
       "description": "Of the file system that has the data. ShoalDiskFull fires above 95 %.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "max": 1,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "1 - shoal_disk_free_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} / (shoal_disk_size_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} > 0)",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 38,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 22,
       "type": "row",
       "title": "Are pins and copies safe?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 45,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Pins",
       "description": "Degraded pins lack copies, and lost pins lack objects. `shoal pins` lists them.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "ready"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "building"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "degraded"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "lost"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "red"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "failed"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "dark-red"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "purged"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (state) (max by (namespace, cluster, state) (shoal_pins{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}))) > 0",
         "legendFormat": "{{state}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 46,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 24,
       "type": "timeseries",
       "title": "Pin quota usage",
       "description": "The share of store.pin_percent in use. A full node takes no more pinned objects.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "shoal_pinned_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} / (shoal_pin_quota_bytes{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} > 0)",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 6,
        "y": 46,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 25,
       "type": "timeseries",
       "title": "Objects left to drain",
       "description": "Objects that a draining node has yet to hand over.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(shoal_drain_objects_left{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 46,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 26,
       "type": "timeseries",
       "title": "Repair traffic",
       "description": "Bytes that peers fetch from this node to replace lost copies, in addition to client traffic.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_repair_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 18,
        "y": 46,
        "w": 6,
        "h": 7
       }
      }
     ]
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-dashboard-operator
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
    grafana_dashboard: "1"
data:
  operator.json: |
    {
     "uid": "shoal-operator",
     "title": "Shoal: operator",
     "tags": [
      "shoal"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "graphTooltip": 1,
     "refresh": "30s",
     "timezone": "browser",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       }
      ]
     },
     "annotations": {
      "list": [
       {
        "name": "Alerts",
        "enable": true,
        "iconColor": "red",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "expr": "ALERTS{alertname=~\"Shoal.+\", alertstate=\"firing\"}",
        "step": "60s",
        "titleFormat": "{{alertname}}",
        "textFormat": "{{cluster}} {{pod}}"
       }
      ]
     },
     "links": [
      {
       "type": "dashboards",
       "icon": "dashboard",
       "tags": [
        "shoal"
       ],
       "tooltip": "",
       "asDropdown": false,
       "targetBlank": false,
       "keepTime": true,
       "includeVars": true,
       "title": "Shoal"
      }
     ],
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "What is the operator doing?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Leaders",
       "description": "The number of active operators, which should be one.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "green",
            "value": 1
           },
           {
            "color": "red",
            "value": 2
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(shoal_operator_leading)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 3,
       "type": "stat",
       "title": "CRDs installed",
       "description": "Whether the API server has all of Shoal's CRDs.",
       "fieldConfig": {
        "defaults": {
         "unit": "bool_yes_no",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "green",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "min(shoal_operator_definitions_present)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 6,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 4,
       "type": "stat",
       "title": "Waiting steps",
       "description": "Steps that wait for a gate, as last planned. That is normal during a change.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "text",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(shoal_operator_waiting_steps)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 5,
       "type": "stat",
       "title": "Unpinned images",
       "description": "Images in use that pinImages could not pin.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(shoal_operator_unpinned_images)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 18,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Completed steps",
       "description": "Changes that the operator has made, such as created pods, added members and drained nodes.",
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (step) (rate(shoal_operator_steps_total[$__rate_interval]))) > 0",
         "legendFormat": "{{step}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 4,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Waiting steps by gate",
       "description": "The object's status.plan says what was found at each gate.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (kind, gate) (shoal_operator_waiting_steps)) > 0",
         "legendFormat": "{{kind}}: {{gate}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 4,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Writes to the API server",
       "description": "A cluster that matches its spec causes no writes. ShoalOperatorRunaway fires above 5.",
       "fieldConfig": {
        "defaults": {
         "unit": "wps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 5
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_operator_writes_total[$__rate_interval]))",
         "legendFormat": "writes"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 4,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 9,
       "type": "row",
       "title": "Is it healthy?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 11,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Failures",
       "description": "Failed reconciles, which are retried, and unreadable objects.",
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (kind) (rate(shoal_operator_failures_total[$__rate_interval]))) > 0",
         "legendFormat": "{{kind}}"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (kind) (rate(shoal_operator_unreadable_objects_total[$__rate_interval]))) > 0",
         "legendFormat": "{{kind}} unreadable"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 12,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Longest running reconcile",
       "description": "Per kind; normally a few seconds at most.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 60
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (kind) ((time() - shoal_operator_reconcile_started_timestamp_seconds) * (shoal_operator_reconcile_started_timestamp_seconds > bool 0))",
         "legendFormat": "{{kind}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 12,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Memory",
       "description": "Resident; the chart's limit is 256 MiB.",
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 268435456
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "process_resident_memory_bytes * on (instance) group_left (version) shoal_operator_info",
         "legendFormat": "{{pod}} {{version}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 12,
        "w": 8,
        "h": 7
       }
      }
     ]
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-dashboard-overview
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
    grafana_dashboard: "1"
data:
  overview.json: |
    {
     "uid": "shoal-overview",
     "title": "Shoal: overview",
     "tags": [
      "shoal"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "graphTooltip": 1,
     "refresh": "30s",
     "timezone": "browser",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "query": "label_values(shoal_mode, namespace)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\"}, cluster)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "annotations": {
      "list": [
       {
        "name": "Alerts",
        "enable": true,
        "iconColor": "red",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "expr": "ALERTS{alertname=~\"Shoal.+\", alertstate=\"firing\"}",
        "step": "60s",
        "titleFormat": "{{alertname}}",
        "textFormat": "{{cluster}} {{pod}}"
       }
      ]
     },
     "links": [
      {
       "type": "dashboards",
       "icon": "dashboard",
       "tags": [
        "shoal"
       ],
       "tooltip": "",
       "asDropdown": false,
       "targetBlank": false,
       "keepTime": true,
       "includeVars": true,
       "title": "Shoal"
      }
     ],
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "Are clients served?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Requests",
       "description": "Client requests.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "text",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 4,
        "h": 5
       }
      },
      {
       "id": 3,
       "type": "stat",
       "title": "Error rate",
       "description": "Share of the requests that got a status of 500 or more, from Shoal or an origin.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on sites",
         "url": "/d/shoal-sites?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 0.001
           },
           {
            "color": "red",
            "value": 0.01
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_edge_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) / (sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > 0)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 4,
        "y": 1,
        "w": 4,
        "h": 5
       }
      },
      {
       "id": 4,
       "type": "stat",
       "title": "First byte, p99",
       "description": "One request in a hundred waits longer. ShoalSlowFirstByte fires above a second.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on nodes",
         "url": "/d/shoal-nodes?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 0.5
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(shoal_edge_first_byte_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 1,
        "w": 4,
        "h": 5
       }
      },
      {
       "id": 5,
       "type": "timeseries",
       "title": "Responses",
       "description": "Served: any status below 500.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "served"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "5xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "red"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "right",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) - sum(rate(shoal_edge_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "served"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_edge_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "5xx"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 1,
        "w": 12,
        "h": 5
       }
      },
      {
       "id": 6,
       "type": "row",
       "title": "What is saved?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 6,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 7,
       "type": "stat",
       "title": "Offload, bytes",
       "description": "Share of the delivered bytes that did not come from origins. It rises when an origin fails, because errors deliver nothing.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on sites",
         "url": "/d/shoal-sites?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "orange",
            "value": 0.5
           },
           {
            "color": "green",
            "value": 0.8
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "clamp_min(1 - sum(rate(shoal_origin_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) / (sum(rate(shoal_edge_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", tier!=\"edge\"}[$__rate_interval])) > 0), 0)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 7,
        "w": 4,
        "h": 5
       }
      },
      {
       "id": 8,
       "type": "stat",
       "title": "Offload, requests",
       "description": "Share of the requests served without the origin. Revalidations, refusals, 5xx and Shoal's own redirects lower it.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on sites",
         "url": "/d/shoal-sites?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "red",
            "value": null
           },
           {
            "color": "orange",
            "value": 0.5
           },
           {
            "color": "green",
            "value": 0.8
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(clamp_min(sum by (namespace, cluster, site) (rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]) or -rate(shoal_site_refusals_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]) or label_replace(-rate(shoal_site_own_redirects_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]), \"tier\", \"redirect\", \"\", \"\")) - (sum by (namespace, cluster, site) (rate(shoal_site_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", class=\"5xx\"}[$__rate_interval]) or rate(shoal_site_origin_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", class!=\"5xx\"}[$__rate_interval]) or -rate(shoal_site_origin_throttled_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))), 0)) / ((sum(rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0) or clamp_min(1 - (sum(rate(shoal_edge_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > sum(rate(shoal_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum(rate(shoal_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) / ((sum(rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0), 0)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 4,
        "y": 7,
        "w": 4,
        "h": 5
       }
      },
      {
       "id": 9,
       "type": "stat",
       "title": "Origin traffic saved",
       "description": "Bytes that origins did not have to send, in the time that the dashboard shows. Below zero: more was fetched than delivered, as by prefetches.",
       "fieldConfig": {
        "defaults": {
         "unit": "bytes",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "text",
            "value": null
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(increase(shoal_edge_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", tier!=\"edge\"}[$__range])) - sum(increase(shoal_origin_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__range]))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 7,
        "w": 4,
        "h": 5
       }
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "To clients and from origins",
       "description": "The space between the two lines is what Shoal saves.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "to clients"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "from origins"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "right",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_edge_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "to clients"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_origin_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "from origins"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 7,
        "w": 12,
        "h": 5
       }
      },
      {
       "id": 11,
       "type": "row",
       "title": "What is wrong?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 12,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 12,
       "type": "table",
       "title": "Firing alerts",
       "description": "Warnings and critical alerts. The manual's page On call has a section for each.",
       "fieldConfig": {
        "defaults": {
         "noValue": "None reported",
         "custom": {
          "minWidth": 60,
          "cellOptions": {
           "type": "auto"
          },
          "wrapText": true
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "namespace"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 110
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "cluster"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 110
           }
          ]
         }
        ]
       },
       "transformations": [
        {
         "id": "organize",
         "options": {
          "excludeByName": {
           "Time": true,
           "Value": true
          },
          "indexByName": {
           "alertname": 0,
           "namespace": 1,
           "cluster": 2
          }
         }
        }
       ],
       "options": {
        "showHeader": true,
        "cellHeight": "sm"
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "count by (namespace, cluster, alertname) (ALERTS{namespace=~\"$namespace\", cluster=~\"$cluster\", alertname=~\"Shoal.+\", alertstate=\"firing\", severity!=\"info\"})",
         "legendFormat": "__auto",
         "instant": true,
         "range": false,
         "format": "table"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 13,
        "w": 8,
        "h": 5
       }
      },
      {
       "id": 13,
       "type": "table",
       "title": "Sites that loop, fail or save nothing",
       "description": "The findings of `shoal status` about sites. That command and the status page also name the cookie, header or parameter behind a cause.",
       "fieldConfig": {
        "defaults": {
         "noValue": "None reported",
         "custom": {
          "minWidth": 60,
          "cellOptions": {
           "type": "auto"
          },
          "wrapText": true
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "site"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 100
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "code"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 140
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "cause"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 150
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "namespace"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 100
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "cluster"
          },
          "properties": [
           {
            "id": "custom.width",
            "value": 90
           }
          ]
         }
        ]
       },
       "transformations": [
        {
         "id": "organize",
         "options": {
          "excludeByName": {
           "Time": true,
           "Value": true
          },
          "indexByName": {
           "site": 0,
           "code": 1,
           "cause": 2,
           "remedy": 3,
           "namespace": 4,
           "cluster": 5
          }
         }
        }
       ],
       "options": {
        "showHeader": true,
        "cellHeight": "sm"
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "count by (namespace, cluster, site, code, cause, remedy) (shoal_site_findings{namespace=~\"$namespace\", cluster=~\"$cluster\"})",
         "legendFormat": "__auto",
         "instant": true,
         "range": false,
         "format": "table"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 13,
        "w": 16,
        "h": 5
       }
      },
      {
       "id": 14,
       "type": "stat",
       "title": "Alerts",
       "description": "Firing warnings and critical alerts. No data unless deploy/alerts.yaml is loaded.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(ALERTS{namespace=~\"$namespace\", cluster=~\"$cluster\", alertname=~\"Shoal.+\", alertstate=\"firing\", severity!=\"info\"}) or 0 * count(shoal:member_up{namespace=~\"$namespace\", cluster=~\"$cluster\"} == 1)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 18,
        "w": 4,
        "h": 3
       }
      },
      {
       "id": 15,
       "type": "stat",
       "title": "Origin error rate",
       "description": "Share of the requests to origins that failed or got a status of 500 or more.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on sites",
         "url": "/d/shoal-sites?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 0.01
           },
           {
            "color": "red",
            "value": 0.05
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum(rate(shoal_origin_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) + sum(rate(shoal_origin_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) / (sum(rate(shoal_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > 0) or 0 * sum(rate(shoal_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 4,
        "y": 18,
        "w": 4,
        "h": 3
       }
      },
      {
       "id": 16,
       "type": "stat",
       "title": "Overloaded nodes",
       "description": "Nodes that refuse requests because they lack CPU time or memory.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on nodes",
         "url": "/d/shoal-nodes?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(sum by (namespace, cluster, pod) (rate(shoal_overload_refusals_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > bool 0)",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 18,
        "w": 4,
        "h": 3
       }
      },
      {
       "id": 17,
       "type": "stat",
       "title": "Members lost",
       "description": "Down without a graceful stop.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(max by (namespace, cluster) (shoal_index_members{namespace=~\"$namespace\", cluster=~\"$cluster\", state=\"down\"}))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 18,
        "w": 4,
        "h": 3
       }
      },
      {
       "id": 18,
       "type": "stat",
       "title": "Members not scraped",
       "description": "Members that Prometheus does not reach. All other panels lack their figures.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(1 - shoal:member_up{namespace=~\"$namespace\", cluster=~\"$cluster\"})",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 18,
        "w": 4,
        "h": 3
       }
      },
      {
       "id": 19,
       "type": "stat",
       "title": "Leaderless clusters",
       "description": "With no quorum, purges, site changes, pins and joins wait.",
       "links": [
        {
         "type": "link",
         "icon": "dashboard",
         "tags": [],
         "tooltip": "",
         "asDropdown": false,
         "targetBlank": false,
         "keepTime": false,
         "includeVars": false,
         "title": "More on super-nodes",
         "url": "/d/shoal-super-nodes?${__url_time_range}&${__all_variables}"
        }
       ],
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(sum by (namespace, cluster) (shoal_index_leader{namespace=~\"$namespace\", cluster=~\"$cluster\"}) == bool 0 or min by (namespace, cluster) (shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\", mode=\"pure\"}))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 20,
        "y": 18,
        "w": 4,
        "h": 3
       }
      },
      {
       "id": 20,
       "type": "row",
       "title": "Where do responses come from?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 21,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 21,
       "type": "timeseries",
       "title": "Delivered by source",
       "description": "Memory and disk: this node had it. Peer: another node had it, or is fetching it. Pass: not cached. Edge: errors, redirects and 304s, made here.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "memory"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "disk"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "dark-green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "peer"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "origin"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "pass"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "edge"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (tier) (rate(shoal_edge_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{tier}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 22,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 22,
       "type": "timeseries",
       "title": "Requests by source",
       "description": "By the source of the response.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "memory"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "disk"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "dark-green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "peer"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "origin"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "pass"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "edge"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (tier) (rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))",
         "legendFormat": "{{tier}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 22,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Offload over time",
       "description": "Offload falls when clients request new objects, and stays low if the stores are too small.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "max": 1,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "clamp_min(1 - sum(rate(shoal_origin_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) / (sum(rate(shoal_edge_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", tier!=\"edge\"}[$__rate_interval])) > 0), 0)",
         "legendFormat": "bytes"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(clamp_min(sum by (namespace, cluster, site) (rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]) or -rate(shoal_site_refusals_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]) or label_replace(-rate(shoal_site_own_redirects_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]), \"tier\", \"redirect\", \"\", \"\")) - (sum by (namespace, cluster, site) (rate(shoal_site_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", class=\"5xx\"}[$__rate_interval]) or rate(shoal_site_origin_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", class!=\"5xx\"}[$__rate_interval]) or -rate(shoal_site_origin_throttled_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum by (namespace, cluster, site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))), 0)) / ((sum(rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0) or clamp_min(1 - (sum(rate(shoal_edge_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) > sum(rate(shoal_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum(rate(shoal_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) / ((sum(rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) or sum(rate(shoal_edge_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0), 0)",
         "legendFormat": "requests"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 22,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 24,
       "type": "row",
       "title": "What is slow, and what fails?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 29,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 25,
       "type": "timeseries",
       "title": "Time to first byte",
       "description": "From a request's arrival to its response headers.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.5, sum by (le) (rate(shoal_edge_first_byte_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p50"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(shoal_edge_first_byte_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "p99"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 30,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 26,
       "type": "timeseries",
       "title": "Time to first byte by source, p95",
       "description": "Origin and pass are the origin's time; memory, disk and peer are Shoal's own. An overloaded node slows all of them.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "memory"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "disk"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "dark-green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "peer"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "origin"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "pass"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "edge"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.95, sum by (le, tier) (rate(shoal_edge_first_byte_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])))",
         "legendFormat": "{{tier}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 30,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 27,
       "type": "timeseries",
       "title": "Failed requests of nodes",
       "description": "After most of these failures, another source answers the client.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "to origins"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "to peers"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "to super-nodes"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum(rate(shoal_origin_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval])) + sum(rate(shoal_origin_server_errors_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "to origins"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum(rate(shoal_peer_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "to peers"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum(rate(shoal_directory_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "to super-nodes"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 30,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 28,
       "type": "row",
       "title": "Who is in the cluster?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 37,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 29,
       "type": "timeseries",
       "title": "Members",
       "description": "Members that the super-nodes know.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "up"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "down"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "red"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (state) (max by (namespace, cluster, state) (shoal_index_members{namespace=~\"$namespace\", cluster=~\"$cluster\"}))",
         "legendFormat": "{{state}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 38,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 30,
       "type": "timeseries",
       "title": "Versions",
       "description": "Members by version: two of them while an upgrade is under way.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "count by (version) (shoal_member_info{namespace=~\"$namespace\", cluster=~\"$cluster\"})",
         "legendFormat": "{{version}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 38,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 31,
       "type": "timeseries",
       "title": "Refused calls",
       "description": "Requests of members and control calls that were refused.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (kind) (rate(shoal_refused_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "member: {{kind}}"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (reason) (rate(shoal_admin_refusals_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "control call: {{reason}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 38,
        "w": 8,
        "h": 7
       }
      }
     ]
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-dashboard-sites
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
    grafana_dashboard: "1"
data:
  sites.json: |
    {
     "uid": "shoal-sites",
     "title": "Shoal: sites",
     "tags": [
      "shoal"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "graphTooltip": 1,
     "refresh": "30s",
     "timezone": "browser",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "query": "label_values(shoal_mode, namespace)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\"}, cluster)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "site",
        "label": "Site",
        "type": "query",
        "query": "label_values(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}, site)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "annotations": {
      "list": [
       {
        "name": "Alerts",
        "enable": true,
        "iconColor": "red",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "expr": "ALERTS{alertname=~\"Shoal.+\", alertstate=\"firing\"}",
        "step": "60s",
        "titleFormat": "{{alertname}}",
        "textFormat": "{{cluster}} {{pod}}"
       }
      ]
     },
     "links": [
      {
       "type": "dashboards",
       "icon": "dashboard",
       "tags": [
        "shoal"
       ],
       "tooltip": "",
       "asDropdown": false,
       "targetBlank": false,
       "keepTime": true,
       "includeVars": true,
       "title": "Shoal"
      }
     ],
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "Which site fails?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "5xx to clients by site",
       "description": "From Shoal or from an origin: the ten sites with the most.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(topk(10, sum by (site) (rate(shoal_site_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\", class=\"5xx\"}[$__rate_interval])))) > 0",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Origin error rate by site",
       "description": "Share of the requests to a site's origins that failed or got a status of 500 or more. ShoalOriginFailing fires above 5 %.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 0.1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(10, sum by (site) (rate(shoal_site_origin_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]) or rate(shoal_site_origin_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\", class=\"5xx\"}[$__rate_interval])) / (sum by (site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])) > 0))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Stale responses by reason",
       "description": "origin-error and origin-slow mean that the cache hides an origin's trouble.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(topk(10, sum by (site, reason) (rate(shoal_site_stale_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))) > 0",
         "legendFormat": "{{site}}: {{reason}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 5,
       "type": "row",
       "title": "What does each site save?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Byte offload by site",
       "description": "Share of the delivered bytes that did not come from the site's origins: the ten sites that save least.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "max": 1,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "bottomk(10, clamp_min(1 - sum by (site) (rate(shoal_site_origin_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])) / (sum by (site) (rate(shoal_site_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\", tier!=\"edge\"}[$__rate_interval])) > 0), 0))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 9,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Request offload by site",
       "description": "Share of the requests served without the origin: the ten lowest. Revalidations, refusals, 5xx and Shoal's own redirects lower it.",
       "fieldConfig": {
        "defaults": {
         "unit": "percentunit",
         "min": 0,
         "max": 1,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "bottomk(10, clamp_min(sum by (site) (rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]) or -rate(shoal_site_refusals_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]) or label_replace(-rate(shoal_site_own_redirects_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]), \"tier\", \"redirect\", \"\", \"\")) - (sum by (site) (rate(shoal_site_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\", class=\"5xx\"}[$__rate_interval]) or rate(shoal_site_origin_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\", class!=\"5xx\"}[$__rate_interval]) or -rate(shoal_site_origin_throttled_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])) > sum by (site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])) or sum by (site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]))), 0) / (sum by (site) (rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])) > 0))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 9,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Top reasons for not caching",
       "description": "The ten most frequent. `shoal get -v URL` explains a single response.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(topk(10, sum by (site, reason) (rate(shoal_uncached_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))) > 0",
         "legendFormat": "{{site}}: {{reason}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 9,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 9,
       "type": "timeseries",
       "title": "Delivered by site",
       "description": "Body bytes to clients: the ten largest.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(10, sum by (site) (rate(shoal_site_response_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 16,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "From origins by site",
       "description": "Body bytes that origins sent: the ten sites that cost most.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(10, sum by (site) (rate(shoal_site_origin_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 6,
        "y": 16,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Requests by site",
       "description": "Client requests of the ten busiest sites.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(10, sum by (site) (rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 16,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Requests to origins by site",
       "description": "The ten largest.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "topk(10, sum by (site) (rate(shoal_site_origin_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 18,
        "y": 16,
        "w": 6,
        "h": 7
       }
      },
      {
       "id": 13,
       "type": "row",
       "title": "What do the selected sites answer?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 23,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Requests by source",
       "description": "Choose one site above to see where its responses come from.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "memory"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "disk"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "dark-green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "peer"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "origin"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "pass"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "edge"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (tier) (rate(shoal_site_requests_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]))",
         "legendFormat": "{{tier}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 24,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 15,
       "type": "timeseries",
       "title": "Responses to clients by status",
       "description": "Of the selected sites.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "2xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "3xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "4xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "5xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "red"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "1xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "no response"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (class) (rate(shoal_site_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]))",
         "legendFormat": "{{class}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 24,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 16,
       "type": "timeseries",
       "title": "Responses from origins by status",
       "description": "No response: no connection, a time-out, or an interrupted body. Clients may get a stale response instead, or that of another origin.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "2xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "3xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "blue"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "4xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "yellow"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "5xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "red"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "1xx"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "purple"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "no response"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (class) (rate(shoal_site_origin_responses_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]))",
         "legendFormat": "{{class}}"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_site_origin_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval]))",
         "legendFormat": "no response"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 24,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 17,
       "type": "row",
       "title": "Does a limit hold requests back?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 31,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 18,
       "type": "timeseries",
       "title": "429 from origins by site",
       "description": "The ten sites with the most. A budget below the origin's limit avoids them.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(topk(10, sum by (site) (rate(shoal_site_origin_throttled_total{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"}[$__rate_interval])))) > 0",
         "legendFormat": "{{site}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 32,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 19,
       "type": "timeseries",
       "title": "Wait for a budget, p99, all sites",
       "description": "How long requests waited before they were sent to an origin or refused.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le) (rate(shoal_origin_budget_wait_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "p99"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 32,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 20,
       "type": "timeseries",
       "title": "Refused by Shoal's limits, all sites",
       "description": "Requests that were not sent to an origin. Clients get a stale copy or 503.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (limit) (rate(shoal_origin_limited_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{limit}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 32,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 21,
       "type": "row",
       "title": "Do purges reach every region?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 39,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 22,
       "type": "timeseries",
       "title": "Time behind",
       "description": "Time since a region, or this cluster, last had all purges of its parent. ShoalRegionBehind fires above 30 s.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "noValue": "No regions",
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 30
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (site, region) (shoal_region_behind_seconds{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"})",
         "legendFormat": "{{site}}: {{region}}"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (site) (shoal_parent_behind_seconds{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"})",
         "legendFormat": "{{site}}: from its parent"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 40,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 23,
       "type": "timeseries",
       "title": "Unconfirmed purges",
       "description": "Purges and writes that a region has yet to confirm. It catches up by itself.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "No regions",
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 10
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (site, region) (shoal_region_pending_purges{namespace=~\"$namespace\", cluster=~\"$cluster\", site=~\"$site\"})",
         "legendFormat": "{{site}}: {{region}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 40,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 24,
       "type": "timeseries",
       "title": "Failed webhooks, all sites",
       "description": "Purges whose webhook failed in every attempt. A CDN in front may keep the old content.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum(rate(shoal_purge_webhook_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__rate_interval]))) > 0",
         "legendFormat": "purges"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 40,
        "w": 8,
        "h": 7
       }
      }
     ]
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-dashboard-super-nodes
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
    grafana_dashboard: "1"
data:
  super-nodes.json: |
    {
     "uid": "shoal-super-nodes",
     "title": "Shoal: super-node tier",
     "tags": [
      "shoal"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "graphTooltip": 1,
     "refresh": "30s",
     "timezone": "browser",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "query": "label_values(shoal_mode, namespace)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\"}, cluster)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pool",
        "label": "Pool",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\"}, pool)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pod",
        "label": "Member",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\"}, pod)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "annotations": {
      "list": [
       {
        "name": "Alerts",
        "enable": true,
        "iconColor": "red",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "expr": "ALERTS{alertname=~\"Shoal.+\", alertstate=\"firing\"}",
        "step": "60s",
        "titleFormat": "{{alertname}}",
        "textFormat": "{{cluster}} {{pod}}"
       }
      ]
     },
     "links": [
      {
       "type": "dashboards",
       "icon": "dashboard",
       "tags": [
        "shoal"
       ],
       "tooltip": "",
       "asDropdown": false,
       "targetBlank": false,
       "keepTime": true,
       "includeVars": true,
       "title": "Shoal"
      }
     ],
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "Can the tier commit purges?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "stat",
       "title": "Leaderless clusters",
       "description": "Purges wait while a cluster has no leader.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(sum by (namespace, cluster) (shoal_index_leader{namespace=~\"$namespace\", cluster=~\"$cluster\"}) == bool 0 or min by (namespace, cluster) (shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\", mode=\"pure\"}))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 3,
       "type": "stat",
       "title": "Leader changes",
       "description": "In the time that the dashboard shows.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 5
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "round(max(increase(shoal_index_leader_changes_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__range])))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 6,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 4,
       "type": "stat",
       "title": "Slowest disk sync",
       "description": "Purges and publications wait for it. ShoalSlowLog fires above 100 ms.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "orange",
            "value": 0.05
           },
           {
            "color": "red",
            "value": 0.1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max(shoal_index_disk_delay_seconds{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"})",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 5,
       "type": "stat",
       "title": "Digest mismatches",
       "description": "Super-nodes whose index differed from the others'. Anything but zero is a fault.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "mappings": [
          {
           "type": "special",
           "options": {
            "match": "null+nan",
            "result": {
             "text": "No data",
             "color": "orange"
            }
           }
          }
         ],
         "thresholds": {
          "mode": "absolute",
          "steps": [
           {
            "color": "green",
            "value": null
           },
           {
            "color": "red",
            "value": 1
           }
          ]
         }
        },
        "overrides": []
       },
       "options": {
        "reduceOptions": {
         "calcs": [
          "last"
         ]
        },
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "text": {
         "valueSize": 36
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "round(sum(increase(shoal_index_digest_mismatches_total{namespace=~\"$namespace\", cluster=~\"$cluster\"}[$__range])))",
         "legendFormat": "__auto",
         "instant": true,
         "range": false
        }
       ],
       "gridPos": {
        "x": 18,
        "y": 1,
        "w": 6,
        "h": 3
       }
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Leader",
       "description": "Each cluster has one leader; gaps are elections.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(shoal_index_leader{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 4,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Log sync time, p99",
       "description": "One write of the log in a hundred takes longer to reach the disk. An idle log leaves gaps.",
       "fieldConfig": {
        "defaults": {
         "unit": "s",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 0.1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "histogram_quantile(0.99, sum by (le, namespace, cluster, pod) (rate(shoal_index_sync_seconds_bucket{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval])))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 4,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 8,
       "type": "timeseries",
       "title": "Missing voters",
       "description": "Of a tier that chooses its voters.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(max by (namespace, cluster) (shoal_selection_wanted{namespace=~\"$namespace\", cluster=~\"$cluster\"}) - max by (namespace, cluster) (shoal_selection_voters{namespace=~\"$namespace\", cluster=~\"$cluster\"})) > 0",
         "legendFormat": "{{cluster}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 4,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 9,
       "type": "row",
       "title": "Does every super-node keep up?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 11,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 10,
       "type": "timeseries",
       "title": "Log entries behind",
       "description": "Entries that a super-node has not applied yet. Scrapes are not simultaneous, so a few are normal.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 100
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "max by (namespace, cluster) (shoal_index_applied_position{namespace=~\"$namespace\", cluster=~\"$cluster\"}) - on (namespace, cluster) group_right () (shoal_index_applied_position{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"} > 0)",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 12,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 11,
       "type": "timeseries",
       "title": "Snapshots",
       "description": "For a super-node that is new, lost its disk or fell far behind.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          },
          "axisSoftMax": 1048576
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_index_snapshot_sent_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "sent"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum(rate(shoal_index_snapshot_received_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "received"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 12,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 12,
       "type": "timeseries",
       "title": "Members that wait for a session",
       "description": "By super-node. They wait for their turn when many start at once.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(shoal_index_sessions_waiting{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 12,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 13,
       "type": "timeseries",
       "title": "Commands",
       "description": "Publications, purges, leases, sessions: what every super-node applies.",
       "fieldConfig": {
        "defaults": {
         "unit": "ops",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (rate(shoal_index_commands_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 19,
        "w": 12,
        "h": 7
       }
      },
      {
       "id": 14,
       "type": "timeseries",
       "title": "Indexed objects",
       "description": "Objects that the index knows.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "shoal_index_heads{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 19,
        "w": 12,
        "h": 7
       }
      }
     ]
    }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: shoal-dashboard-swarm
  namespace: shoal
  labels:
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/part-of: shoal
    app.kubernetes.io/name: shoal
    app.kubernetes.io/instance: shoal
    app.kubernetes.io/component: monitoring
    grafana_dashboard: "1"
data:
  swarm.json: |
    {
     "uid": "shoal-swarm",
     "title": "Shoal: swarm",
     "tags": [
      "shoal"
     ],
     "schemaVersion": 39,
     "version": 1,
     "editable": true,
     "graphTooltip": 1,
     "refresh": "30s",
     "timezone": "browser",
     "time": {
      "from": "now-1h",
      "to": "now"
     },
     "templating": {
      "list": [
       {
        "name": "datasource",
        "label": "Prometheus",
        "type": "datasource",
        "query": "prometheus"
       },
       {
        "name": "namespace",
        "label": "Namespace",
        "type": "query",
        "query": "label_values(shoal_mode, namespace)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "cluster",
        "label": "Cluster",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\"}, cluster)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pool",
        "label": "Pool",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\"}, pool)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       },
       {
        "name": "pod",
        "label": "Member",
        "type": "query",
        "query": "label_values(shoal_mode{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\"}, pod)",
        "refresh": 2,
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "includeAll": true,
        "allValue": ".*",
        "multi": true,
        "current": {
         "text": "All",
         "value": "$__all"
        }
       }
      ]
     },
     "annotations": {
      "list": [
       {
        "name": "Alerts",
        "enable": true,
        "iconColor": "red",
        "datasource": {
         "type": "prometheus",
         "uid": "${datasource}"
        },
        "expr": "ALERTS{alertname=~\"Shoal.+\", alertstate=\"firing\"}",
        "step": "60s",
        "titleFormat": "{{alertname}}",
        "textFormat": "{{cluster}} {{pod}}"
       }
      ]
     },
     "links": [
      {
       "type": "dashboards",
       "icon": "dashboard",
       "tags": [
        "shoal"
       ],
       "tooltip": "",
       "asDropdown": false,
       "targetBlank": false,
       "keepTime": true,
       "includeVars": true,
       "title": "Shoal"
      }
     ],
     "panels": [
      {
       "id": 1,
       "type": "row",
       "title": "How much travels between nodes?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 0,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 2,
       "type": "timeseries",
       "title": "Received from peers",
       "description": "Chunks that were verified.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (rate(shoal_peer_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", direction=\"in\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 3,
       "type": "timeseries",
       "title": "Sent to peers",
       "description": "A node that sends much more than the others holds the most popular objects.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 2,
          "fillOpacity": 0,
          "showPoints": "never",
          "stacking": {
           "mode": "none"
          }
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (namespace, cluster, pod) (rate(shoal_peer_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\", direction=\"out\"}[$__rate_interval]))",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 8,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 4,
       "type": "timeseries",
       "title": "Received by zone",
       "description": "Bytes from peers in the node's own zone, and from other zones. Traffic between zones is slower, and often billed.",
       "fieldConfig": {
        "defaults": {
         "unit": "binBps",
         "min": 0,
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          }
         }
        },
        "overrides": [
         {
          "matcher": {
           "id": "byName",
           "options": "same zone"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "green"
            }
           }
          ]
         },
         {
          "matcher": {
           "id": "byName",
           "options": "other zone"
          },
          "properties": [
           {
            "id": "color",
            "value": {
             "mode": "fixed",
             "fixedColor": "orange"
            }
           }
          ]
         }
        ]
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "sum by (zone) (rate(shoal_peer_zone_bytes_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))",
         "legendFormat": "{{zone}} zone"
        }
       ],
       "gridPos": {
        "x": 16,
        "y": 1,
        "w": 8,
        "h": 7
       }
      },
      {
       "id": 5,
       "type": "row",
       "title": "Is a node or its link too slow?",
       "collapsed": false,
       "gridPos": {
        "x": 0,
        "y": 8,
        "w": 24,
        "h": 1
       },
       "panels": []
      },
      {
       "id": 6,
       "type": "timeseries",
       "title": "Upload queue",
       "description": "Requests for chunks that wait at each node. A long queue means that the node holds popular objects, or that its link is saturated.",
       "fieldConfig": {
        "defaults": {
         "unit": "short",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         },
         "decimals": 0
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(shoal_peer_waiting_chunks{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}) > 0",
         "legendFormat": "{{pod}}"
        }
       ],
       "gridPos": {
        "x": 0,
        "y": 9,
        "w": 12,
        "h": 7
       }
      },
      {
       "id": 7,
       "type": "timeseries",
       "title": "Failures, hedges and bad chunks, by receiver",
       "description": "A failed request is repeated at another peer. A hedge is a second request while the first is slow. Bad chunks did not match their hash, and were not used.",
       "fieldConfig": {
        "defaults": {
         "unit": "reqps",
         "min": 0,
         "noValue": "None reported",
         "custom": {
          "lineWidth": 0,
          "fillOpacity": 70,
          "showPoints": "never",
          "stacking": {
           "mode": "normal"
          },
          "drawStyle": "bars",
          "barWidthFactor": 1
         }
        },
        "overrides": []
       },
       "options": {
        "legend": {
         "showLegend": true,
         "displayMode": "list",
         "placement": "bottom",
         "calcs": []
        },
        "tooltip": {
         "mode": "multi",
         "sort": "desc"
        }
       },
       "datasource": {
        "type": "prometheus",
        "uid": "${datasource}"
       },
       "targets": [
        {
         "refId": "A",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_peer_failures_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}: failed"
        },
        {
         "refId": "B",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_peer_hedges_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}: hedged"
        },
        {
         "refId": "C",
         "datasource": {
          "type": "prometheus",
          "uid": "${datasource}"
         },
         "expr": "(sum by (namespace, cluster, pod) (rate(shoal_peer_bad_chunks_total{namespace=~\"$namespace\", cluster=~\"$cluster\", pool=~\"$pool\", pod=~\"$pod\"}[$__rate_interval]))) > 0",
         "legendFormat": "{{pod}}: bad"
        }
       ],
       "gridPos": {
        "x": 12,
        "y": 9,
        "w": 12,
        "h": 7
       }
      }
     ]
    }
