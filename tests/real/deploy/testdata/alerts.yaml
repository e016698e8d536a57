# Unit tests for `promtool test rules`. monitoring_test.go puts the rules of a release in the namespace weir beside this file.
# Each test is named after its alert and looks at all firing alerts: before it is due, while it fires, and after recovery.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: healthy
    interval: 1m
    input_series:
      - &serving
        series: 'weir_build_info{job="weir", namespace="weir", pod="a", role="serve"}'
        values: 1x80
      - series: 'up{job="weir", namespace="weir", pod="a"}'
        values: 1x80
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", verb="list", source="mirror", code="200"}'
        values: 0x80
    promql_expr_test:
      - expr: &firing count by (alertname, pod, client) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples: []

  # A shard node, or a proxy of another release, does not count as serving.
  - name: WeirDown
    interval: 1m
    input_series:
      - series: 'weir_build_info{job="weir", namespace="weir", pod="a", role="proxy"}'
        values: 1x9 stale _x9 1x9
      - series: 'weir_build_info{job="weir", namespace="weir", pod="b", role="shard"}'
        values: 1x30
      - series: 'weir_build_info{job="weir", namespace="other", pod="c", role="proxy"}'
        values: 1x30
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="WeirDown"}', value: 1}
      - {expr: *firing, eval_time: 21m, exp_samples: []}

  # Pod b is down for a restart only.
  - name: WeirPodDown
    interval: 1m
    input_series:
      - *serving
      - series: 'up{job="weir", namespace="weir", pod="a"}'
        values: 0x14 1x9
      - series: 'up{job="weir", namespace="weir", pod="b"}'
        values: 1x7 0x4 1x9
      - series: 'up{job="weir", namespace="other", pod="c"}'
        values: 0x30
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WeirPodDown", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 16m, exp_samples: []}

  # Pod b lacks a shard for one scrape.
  - name: WeirShardMissing
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_holes{job="weir", namespace="weir", pod="a"}'
        values: 1x4 0x9
      - series: 'weir_holes{job="weir", namespace="weir", pod="b"}'
        values: 0 0 0 1 0x9
    promql_expr_test:
      - {expr: *firing, eval_time: 1m, exp_samples: []}
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="WeirShardMissing", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 6m, exp_samples: []}

  # Pod b recovers in time.
  - name: WeirMirrorStale
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_mirrors_stale{job="weir", namespace="weir", pod="a"}'
        values: 2x9 0x9
      - series: 'weir_mirrors_stale{job="weir", namespace="weir", pod="b"}'
        values: 0x4 1 1 0x9
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WeirMirrorStale", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 11m, exp_samples: []}

  # The failure of pod b is old.
  - name: WeirMirrorDiverged
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_self_check_failures_total{job="weir", namespace="weir", pod="a", resource="pods"}'
        values: 0x4 1x70
      - series: 'weir_self_check_failures_total{job="weir", namespace="weir", pod="b", resource="pods"}'
        values: 1x75
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WeirMirrorDiverged", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 70m, exp_samples: []}

  # Pod a fails 6 % of its requests. Pod b fails 4 %, and denies many.
  - name: WeirHighErrorRate
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", code="200"}'
        values: 0+94x30
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", code="503"}'
        values: 0+6x15 90x15
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", code="200"}'
        values: 0+50x30
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", code="403"}'
        values: 0+46x30
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", code="503"}'
        values: 0+4x30
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="WeirHighErrorRate", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  # Pod a passes 12 %. Pod b passes 8 %, direct lists, and reads that no mirror would serve.
  - name: WeirReadsFallingBack
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", verb="list", source="mirror"}'
        values: 0+88x40
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", verb="list", source="freshness"}'
        values: 0+6x20 120x20
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", verb="watch", source="mirror is loading"}'
        values: 0+6x20 120x20
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="a", verb="list", source="not mirrored"}'
        values: 0+900x40
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", verb="list", source="mirror"}'
        values: 0+42x40
      - series: 'weir_direct_reads_total{job="weir", namespace="weir", pod="b", verb="list"}'
        values: 0+50x40
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", verb="list", source="freshness"}'
        values: 0+58x40
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", verb="get", source="freshness"}'
        values: 0+900x40
      - series: 'weir_requests_total{job="weir", namespace="weir", pod="b", verb="list", source="not mirrored"}'
        values: 0+900x40
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="WeirReadsFallingBack", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 30m, exp_samples: []}

  # Of ten nodes, one kubelet leaves for 20 minutes. The control plane's was never at weir, and kube-proxies only change pods.
  - name: WeirNodesLeft
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_cluster_nodes{job="weir", namespace="weir", pod="a"}'
        values: 10x80
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kubelet"}'
        values: 9x39 8x19 9x20
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kube-proxy"}'
        values: 10x19 10 4x60
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="b", agent="kube-proxy"}'
        values: 0x19 6x60
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="cilium-agent"}'
        values: 0x80
    promql_expr_test:
      - {expr: *firing, eval_time: 38m, exp_samples: []}
      - {expr: *firing, eval_time: 54m, exp_samples: []}
      - expr: count by (alertname, agent) (ALERTS{alertstate="firing"})
        eval_time: 56m
        exp_samples:
          - {labels: '{alertname="WeirNodesLeft", agent="kubelet"}', value: 1}
      - {expr: *firing, eval_time: 61m, exp_samples: []}

  # The cluster loses all its workers, and the control plane stays.
  - name: a cluster that shrinks
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_cluster_nodes{job="weir", namespace="weir", pod="a"}'
        values: 10x19 5x19 1x40
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kubelet"}'
        values: 9x17 4x19 0x42
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kube-proxy"}'
        values: 10x17 5x19 1x42
    promql_expr_test:
      - {expr: *firing, eval_time: 36m, exp_samples: []}
      - {expr: *firing, eval_time: 56m, exp_samples: []}
      - {expr: *firing, eval_time: 80m, exp_samples: []}

  # One node goes each minute, and its Node object two minutes later.
  - name: a cluster that shrinks slowly
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_cluster_nodes{job="weir", namespace="weir", pod="a"}'
        values: 60x21 59-1x29 30x28
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kube-proxy"}'
        values: 60x19 59-1x29 30x30
    promql_expr_test:
      - {expr: *firing, eval_time: 40m, exp_samples: []}
      - {expr: *firing, eval_time: 50m, exp_samples: []}
      - {expr: *firing, eval_time: 60m, exp_samples: []}
      - {expr: *firing, eval_time: 80m, exp_samples: []}

  # Nodes that never read from weir are added.
  - name: a direct pool grows
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_cluster_nodes{job="weir", namespace="weir", pod="a"}'
        values: 22x19 26x60
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kube-proxy"}'
        values: 20x80
    promql_expr_test:
      - {expr: *firing, eval_time: 50m, exp_samples: []}
      - {expr: *firing, eval_time: 80m, exp_samples: []}

  # The nodes are moved long after the installation, and fall back soon.
  - name: nodes leave after their first quarter of an hour
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_cluster_nodes{job="weir", namespace="weir", pod="a"}'
        values: 10x80
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kube-proxy"}'
        values: 0x44 10x14 5x20
    promql_expr_test:
      - {expr: *firing, eval_time: 59m, exp_samples: []}
      - expr: count by (alertname, agent) (ALERTS{alertstate="firing"})
        eval_time: 77m
        exp_samples:
          - {labels: '{alertname="WeirNodesLeft", agent="kube-proxy"}', value: 1}

  # The mirror of nodes stops after its last reader has left.
  - name: all nodes leave
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_cluster_nodes{job="weir", namespace="weir", pod="a"}'
        values: 10x34 0x45
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kube-proxy"}'
        values: 10x19 0x60
      - series: 'weir_agent_nodes{job="weir", namespace="weir", pod="a", agent="kubelet"}'
        values: 0x80
    promql_expr_test:
      - {expr: *firing, eval_time: 34m, exp_samples: []}
      - expr: count by (alertname, agent) (ALERTS{alertstate="firing"})
        eval_time: 36m
        exp_samples:
          - {labels: '{alertname="WeirNodesLeft", agent="kube-proxy"}', value: 1}
      - expr: count by (alertname, agent) (ALERTS{alertstate="firing"})
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="WeirNodesLeft", agent="kube-proxy"}', value: 1}

  # 2 % of the events of pod a take over a second, and 0.5 % of those of pod b.
  - name: WeirDeliveryLagHigh
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_delivery_lag_seconds_bucket{job="weir", namespace="weir", pod="a", le="1.0"}'
        values: 0+980x15 15700+1000x15
      - series: 'weir_delivery_lag_seconds_bucket{job="weir", namespace="weir", pod="a", le="2.5"}'
        values: 0+1000x31
      - series: 'weir_delivery_lag_seconds_bucket{job="weir", namespace="weir", pod="a", le="+Inf"}'
        values: 0+1000x31
      - series: 'weir_delivery_lag_seconds_bucket{job="weir", namespace="weir", pod="b", le="1.0"}'
        values: 0+995x31
      - series: 'weir_delivery_lag_seconds_bucket{job="weir", namespace="weir", pod="b", le="2.5"}'
        values: 0+1000x31
      - series: 'weir_delivery_lag_seconds_bucket{job="weir", namespace="weir", pod="b", le="+Inf"}'
        values: 0+1000x31
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="WeirDeliveryLagHigh", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  # Each counter suffices. That of pod d rose long ago.
  - name: WeirMemoryLimitReached
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_memory_mirrors_abandoned_total{job="weir", namespace="weir", pod="a"}'
        values: 0x4 1x30
      - series: 'weir_memory_lists_refused_total{job="weir", namespace="weir", pod="b"}'
        values: 0x4 1x30
      - series: 'weir_memory_watches_refused_total{job="weir", namespace="weir", pod="c"}'
        values: 0x4 1x30
      - series: 'weir_memory_lists_refused_total{job="weir", namespace="weir", pod="d"}'
        values: 3x35
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WeirMemoryLimitReached", pod="a"}', value: 1}
          - {labels: '{alertname="WeirMemoryLimitReached", pod="b"}', value: 1}
          - {labels: '{alertname="WeirMemoryLimitReached", pod="c"}', value: 1}
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  # Pod b was above its ceiling long ago.
  - name: WeirMemoryCeilingReached
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_memory_ceiling_exceeded_total{job="weir", namespace="weir", pod="a"}'
        values: 0x4 3x30
      - series: 'weir_memory_ceiling_exceeded_total{job="weir", namespace="weir", pod="b"}'
        values: 3x35
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WeirMemoryCeilingReached", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  # Only the sink of pod a is down.
  - name: WeirAuditFailing
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_audit_up{job="weir", namespace="weir", pod="a", sink="webhook"}'
        values: 0x9 1x20
      - series: 'weir_audit_up{job="weir", namespace="weir", pod="b", sink="webhook"}'
        values: 1x30
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="WeirAuditFailing", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  # The files of pod b are repaired in time.
  - name: WeirCertificateReloadFailed
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_certificate_files_stale{job="weir", namespace="weir", pod="a"}'
        values: 1x14 0x9
      - series: 'weir_certificate_files_stale{job="weir", namespace="weir", pod="b"}'
        values: 0x7 1x4 0x9
    promql_expr_test:
      - {expr: *firing, eval_time: 9m, exp_samples: []}
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WeirCertificateReloadFailed", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 16m, exp_samples: []}

  # It fires until the pod is restarted.
  - name: WeirLocalAuthorizationWrong
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_local_cross_checks_total{job="weir", namespace="weir", pod="a", result="denied"}'
        values: 0x4 1x9 0x9
      - series: 'weir_local_cross_checks_total{job="weir", namespace="weir", pod="b", result="denied"}'
        values: 0x25
      - series: 'weir_local_cross_checks_total{job="weir", namespace="weir", pod="b", result="agreed"}'
        values: 0+9x25
    promql_expr_test:
      - {expr: *firing, eval_time: 4m, exp_samples: []}
      - expr: *firing
        eval_time: 14m
        exp_samples:
          - {labels: '{alertname="WeirLocalAuthorizationWrong", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 16m, exp_samples: []}

  # Local authorization is off in pod b, and works in pod c.
  - name: WeirLocalAuthorizationNotReady
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_local_authorizer_ready{job="weir", namespace="weir", pod="a"}'
        values: 0x19 1x9
      - series: 'weir_local_authorizer_info{job="weir", namespace="weir", pod="a", authorizers="Node,RBAC"}'
        values: 1x30
      - series: 'weir_local_authorizer_ready{job="weir", namespace="weir", pod="b"}'
        values: 0x30
      - series: 'weir_local_authorizer_info{job="weir", namespace="weir", pod="b", authorizers="none"}'
        values: 1x30
      - series: 'weir_local_authorizer_ready{job="weir", namespace="weir", pod="c"}'
        values: 1x30
      - series: 'weir_local_authorizer_info{job="weir", namespace="weir", pod="c", authorizers="RBAC"}'
        values: 1x30
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="WeirLocalAuthorizationNotReady", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 21m, exp_samples: []}

  # Pod b is at the threshold.
  - name: WeirReauthorizationSlow
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_recheck_period_seconds{job="weir", namespace="weir", pod="a"}'
        values: 601x34 80x9
      - series: 'weir_recheck_period_seconds{job="weir", namespace="weir", pod="b"}'
        values: 600x45
    promql_expr_test:
      - {expr: *firing, eval_time: 29m, exp_samples: []}
      - expr: *firing
        eval_time: 31m
        exp_samples:
          - {labels: '{alertname="WeirReauthorizationSlow", pod="a"}', value: 1}
      - {expr: *firing, eval_time: 36m, exp_samples: []}

  # kubectl is throttled for one burst.
  - name: WeirClientThrottled
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_client_limited_total{job="weir", namespace="weir", pod="a", client="operator", limit="lists"}'
        values: 0+3x20 60x20
      - series: 'weir_client_limited_total{job="weir", namespace="weir", pod="a", client="kubectl", limit="lists"}'
        values: 0x15 50x25
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="WeirClientThrottled", client="operator"}', value: 1}
      - {expr: *firing, eval_time: 30m, exp_samples: []}

  # The feed of pod b recovers after five minutes, and its audit sink is the business of another alert.
  - name: WeirKeepsRetrying
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_retry_seconds{job="weir", namespace="weir", pod="a", operation="local replica"}'
        values: 0+60x15 0x9
      - series: 'weir_retry_seconds{job="weir", namespace="weir", pod="a", operation="feed"}'
        values: 0+60x15 0x9
      - series: 'weir_retry_seconds{job="weir", namespace="weir", pod="b", operation="feed"}'
        values: 0+60x5 300x9 0x9
      - series: 'weir_retry_seconds{job="weir", namespace="weir", pod="b", operation="audit"}'
        values: 0+60x25
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="WeirKeepsRetrying", pod="a"}', value: 2}
      - {expr: *firing, eval_time: 17m, exp_samples: []}

  # After ten minutes, pod a has 30 days of a year left, and pod b a fifth of a day. Both are then renewed.
  - name: WeirCertificateExpiring
    interval: 1m
    input_series:
      - *serving
      - series: 'weir_certificate_expiration_timestamp_seconds{job="weir", namespace="weir", pod="a", certificate="serving"}'
        values: 2592600x20 31536000x9
      - series: 'weir_certificate_lifetime_seconds{job="weir", namespace="weir", pod="a", certificate="serving"}'
        values: 31536000x30
      - series: 'weir_certificate_expiration_timestamp_seconds{job="weir", namespace="weir", pod="b", certificate="serving"}'
        values: 17880x20 86400x9
      - series: 'weir_certificate_lifetime_seconds{job="weir", namespace="weir", pod="b", certificate="serving"}'
        values: 86400x30
    promql_expr_test:
      - {expr: *firing, eval_time: 14m, exp_samples: []}
      - expr: *firing
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="WeirCertificateExpiring", pod="a"}', value: 1}
          - {labels: '{alertname="WeirCertificateExpiring", pod="b"}', value: 1}
      - {expr: *firing, eval_time: 23m, exp_samples: []}
