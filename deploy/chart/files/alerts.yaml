# Prometheus alert rules. They expect the target labels job, namespace and pod, as the chart's ServiceMonitor sets them.
# docs/guides/runbook.md has a section for each alert.
groups:
  - name: weir
    rules:
      - alert: WeirDown
        expr: absent(weir_build_info{job="weir", role=~"serve|proxy"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No weir process that serves clients can be scraped.
          description: Every pod of weir serve or weir proxy is down, or Prometheus cannot reach their admin port.
      - alert: WeirPodDown
        expr: up{job="weir"} == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A weir pod cannot be scraped.
          description: The admin port of {{ $labels.pod }} does not respond.
      - alert: WeirShardMissing
        expr: weir_holes{job="weir"} > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A shard has no replica.
          description: "{{ $labels.pod }} reaches no node for {{ $value }} of its shards. Reads are passed through or get 429."
      - alert: WeirMirrorStale
        expr: weir_mirrors_stale{job="weir"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A mirror has no working watch, or keeps failing its consistency check.
          description: "{{ $labels.pod }} passes the reads of {{ $value }} of its mirrors through."
      - alert: WeirMirrorDiverged
        expr: increase(weir_self_check_failures_total{job="weir"}[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: A mirror differed from the apiserver.
          description: "{{ $labels.pod }} rebuilt its mirror of {{ $labels.resource }} within the last hour."
      # Audit sinks and certificate files have alerts of their own.
      - alert: WeirKeepsRetrying
        expr: weir_retry_seconds{job="weir", operation!~"audit|certificates"} > 600
        labels:
          severity: warning
        annotations:
          summary: An operation of weir keeps failing.
          description: The operation "{{ $labels.operation }}" of {{ $labels.pod }} has failed for {{ $value | humanizeDuration }}.
      - alert: WeirHighErrorRate
        expr: |
          sum by (namespace, pod) (rate(weir_requests_total{job="weir", code=~"5.."}[5m]))
            / sum by (namespace, pod) (rate(weir_requests_total{job="weir"}[5m]))
            > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Many requests through weir fail.
          description: "{{ $value | humanizePercentage }} of the responses of {{ $labels.pod }} have a 5xx status."
      # Gets are left out: one without a resourceVersion is always passed through for freshness. So are direct lists.
      - alert: WeirReadsFallingBack
        expr: |
          sum by (namespace, pod) (
            rate(weir_requests_total{job="weir", verb=~"list|watch", source=~"freshness|mirror is loading"}[5m])
              or -rate(weir_direct_reads_total{job="weir", verb="list"}[5m])
          )
            / sum by (namespace, pod) (rate(weir_requests_total{job="weir", verb=~"list|watch", source=~"mirror|freshness|mirror is loading"}[5m]))
            > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Reads of mirrored resources go to the apiserver.
          description: >-
            {{ $labels.pod }} passes {{ $value | humanizePercentage }} of these lists and watches through, because a mirror
            is loading or is not proved fresh in time.
      # It compares the nodes without an agent at weir with the least number that has lasted ten minutes. A cluster that shrinks
      # does not raise that number, except by the nodes that are just going: as many as its size has changed of late. A hundredth of
      # the nodes may be down. The second part covers a mirror of nodes that has stopped, and the third leaves out mere growth.
      - alert: WeirNodesLeft
        expr: |
          (
            max by (namespace) (
              0.99 * (weir_cluster_nodes{job="weir"} > 0)
                - (max_over_time(weir_cluster_nodes{job="weir"}[10m]) - min_over_time((weir_cluster_nodes{job="weir"} > 0)[10m:1m]))
            )
              - on (namespace) group_right () sum by (namespace, agent) (weir_agent_nodes{job="weir"})
            > min_over_time(max_over_time((
              max by (namespace) (weir_cluster_nodes{job="weir"} > 0)
                - on (namespace) group_right () sum by (namespace, agent) (weir_agent_nodes{job="weir"})
            )[10m:1m])[1d:1m])
            or sum by (namespace, agent) (weir_agent_nodes{job="weir"}) == 0
              unless on (namespace) weir_cluster_nodes{job="weir"} > 0
          )
            and sum by (namespace, agent) (weir_agent_nodes{job="weir"})
              < max_over_time((sum by (namespace, agent) (weir_agent_nodes{job="weir"}))[1d:1m])
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Nodes have left weir for the apiserver.
          description: "{{ $labels.agent }} reads from the apiserver on more nodes than usual. `weir doctor` names them."
      - alert: WeirDeliveryLagHigh
        expr: histogram_quantile(0.99, sum by (namespace, pod, le) (rate(weir_delivery_lag_seconds_bucket{job="weir"}[5m]))) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Watch events are delivered late.
          description: The 99th percentile of the delivery lag of {{ $labels.pod }} is {{ $value | humanizeDuration }}.
      - alert: WeirMemoryLimitReached
        expr: |
          increase(weir_memory_mirrors_abandoned_total{job="weir"}[15m]) > 0
            or increase(weir_memory_lists_refused_total{job="weir"}[15m]) > 0
            or increase(weir_memory_watches_refused_total{job="weir"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: weir has too little memory for the mirrors in use.
          description: "{{ $labels.pod }} abandoned a mirror or shed reads within the last 15 minutes."
      - alert: WeirMemoryCeilingReached
        expr: increase(weir_memory_ceiling_exceeded_total{job="weir"}[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: A weir process has come close to the size of its container.
          description: "{{ $labels.pod }} was above its memory ceiling within the last 15 minutes, and aborted stalled responses."
      - alert: WeirAuditFailing
        expr: weir_audit_up{job="weir"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An audit sink is failing.
          description: The sink {{ $labels.sink }} of {{ $labels.pod }} is down, so audited reads are passed through.
      - alert: WeirCertificateReloadFailed
        expr: weir_certificate_files_stale{job="weir"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: New certificate files are unusable.
          description: "{{ $labels.pod }} keeps using the previous contents of its files ({{ $labels.files }})."
      # Issuers of short-lived certificates renew them before the last fifth of their lifetime.
      - alert: WeirCertificateExpiring
        expr: |
          weir_certificate_expiration_timestamp_seconds{job="weir"} - time()
            < clamp_max(weir_certificate_lifetime_seconds{job="weir"} / 5, 30 * 86400)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A certificate or CA of weir expires soon, or has expired.
          description: The {{ $labels.certificate }} certificate of {{ $labels.pod }} has {{ $value | humanizeDuration }} left.
      - alert: WeirLocalAuthorizationWrong
        expr: weir_local_cross_checks_total{job="weir", result="denied"} > 0
        labels:
          severity: critical
        annotations:
          summary: weir served a read that the apiserver denies.
          description: "{{ $labels.pod }} now reviews every read. Correct --upstream-authorizers before you restart it."
      - alert: WeirLocalAuthorizationNotReady
        expr: |
          weir_local_authorizer_ready{job="weir"} == 0
            and on (namespace, pod) weir_local_authorizer_info{job="weir", authorizers!="none"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Local authorization is configured but does not work.
          description: "{{ $labels.pod }} cannot watch the RBAC objects, so each read costs an access review."
      - alert: WeirReauthorizationSlow
        expr: weir_recheck_period_seconds{job="weir"} > 600
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Open watches are reauthorized slowly.
          description: A revocation outside RBAC takes up to {{ $value | humanizeDuration }} to end a watch at {{ $labels.pod }}.
      - alert: WeirClientThrottled
        expr: sum by (namespace, client, limit) (rate(weir_client_limited_total{job="weir"}[5m])) > 0
        for: 15m
        labels:
          severity: info
        annotations:
          summary: A client keeps getting 429 from weir.
          description: The client with the User-Agent {{ $labels.client }} exceeds its limit on {{ $labels.limit }}.
