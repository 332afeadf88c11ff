# For "promtool test rules": what the alerts in the documents make of these figures.
rule_files: [../../../docs/reference/grafana/alerts.yml]
evaluation_interval: 1m

tests:
  - name: no manager answers
    interval: 1m
    input_series: []
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 30m
        exp_samples:
          - {labels: 'ALERTS{alertname="NoLeader", alertstate="firing", severity="critical"}', value: 1}

  - name: a healthy cluster, of which one manager has old news
    interval: 1m
    input_series:
      - {series: 'stackyard_raft_has_leader{instance="h1"}', values: 1x60}
      - {series: 'stackyard_raft_has_leader{instance="h2"}', values: 0x60}
      - {series: 'stackyard_node_ready{node_name="h1", instance="h1"}', values: 1x60}
      - {series: 'stackyard_node_ready{node_name="h1", instance="h2"}', values: 0x60}
      - {series: 'stackyard_service_replicas_wanted{service="shop_web", stack="shop", instance="h1"}', values: 2x60}
      - {series: 'stackyard_service_replicas_running{service="shop_web", stack="shop", instance="h1"}', values: 1x5 2x55}
      - {series: 'stackyard_service_update_info{service="shop_web", stack="shop", state="completed", instance="h1"}', values: 1x60}
      - {series: 'stackyard_certificate_expiry_timestamp_seconds{certificate="node", instance="h1"}', values: 7776000x60}
      - {series: 'stackyard_elsewhere_failing{volume="shop_data", instance="h1"}', values: 0x60}
      - {series: 'stackyard_elsewhere_failing{volume="shop_data", instance="h2"}', values: 1x60}
      - {series: 'stackyard_elsewhere_timestamp_seconds{volume="shop_data", instance="h1"}', values: 0+60x60}
      - {series: 'stackyard_elsewhere_timestamp_seconds{volume="shop_data", instance="h2"}', values: 0x60}
      - {series: 'stackyard_elsewhere_max_age_seconds{volume="shop_data", instance="h1"}', values: 180x60}
      - {series: 'container_fs_usage_bytes{id="/", instance="h1"}', values: 50x60}
      - {series: 'container_fs_limit_bytes{id="/", instance="h1"}', values: 100x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30m, exp_samples: []}

  - name: a manager without the others still believes that all is well
    interval: 1m
    input_series:
      - {series: 'stackyard_raft_has_leader{instance="h1"}', values: 1x60}
      - {series: 'stackyard_raft_has_leader{instance="h3"}', values: 0x60}
      - {series: 'stackyard_node_ready{node_name="h3", instance="h1"}', values: 0x60}
      - {series: 'stackyard_node_ready{node_name="h3", instance="h3"}', values: 1x60}
      - {series: 'stackyard_service_replicas_wanted{service="shop_web", stack="shop", instance="h1"}', values: 2x60}
      - {series: 'stackyard_service_replicas_wanted{service="shop_web", stack="shop", instance="h3"}', values: 2x60}
      - {series: 'stackyard_service_replicas_running{service="shop_web", stack="shop", instance="h1"}', values: 1x60}
      - {series: 'stackyard_service_replicas_running{service="shop_web", stack="shop", instance="h3"}', values: 2x60}
      - {series: 'stackyard_service_update_info{service="shop_web", stack="shop", state="paused", instance="h3"}', values: 1x60}
      - {series: 'stackyard_volume_available{volume="shop_data", node_name="h3", instance="h1"}', values: 0x60}
      - {series: 'stackyard_volume_available{volume="shop_data", node_name="h3", instance="h3"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="NodeNotReady"}', value: 1}
          - {labels: '{alertname="TasksMissing"}', value: 1}
          - {labels: '{alertname="VolumeUnavailable"}', value: 1}

  - name: all that can be wrong with nodes and services
    interval: 1m
    input_series:
      - {series: stackyard_raft_has_leader, values: 1x60}
      - {series: 'stackyard_node_ready{node_name="h2"}', values: 0x60}
      - {series: 'up{job="stackyard", instance="h2"}', values: 0x60}
      - {series: 'stackyard_engine_up{instance="h3"}', values: 0x60}
      - {series: 'stackyard_netd_up{instance="h3"}', values: 0x60}
      - {series: 'stackyard_service_replicas_wanted{service="shop_web", stack="shop"}', values: 2x60}
      - {series: 'stackyard_service_replicas_running{service="shop_web", stack="shop"}', values: 1x60}
      - {series: 'stackyard_task_failures_total{service="shop_web", stack="shop"}', values: 0+1x60}
      - {series: 'stackyard_service_update_info{service="shop_web", stack="shop", state="paused"}', values: 1x60}
      - {series: 'stackyard_volume_available{volume="shop_data", node_name="h2"}', values: 0x60}
      - {series: 'stackyard_volume_copy_timestamp_seconds{volume="shop_data"}', values: 60x60}
      - {series: 'stackyard_volume_copy_max_age_seconds{volume="shop_data"}', values: 180x60}
      - {series: 'stackyard_elsewhere_failing{volume="shop_data"}', values: 1x60}
      - {series: 'stackyard_volume_proof_failed{volume="shop_data"}', values: 1x60}
      - {series: 'stackyard_schedule_failed{service="shop_report"}', values: 1x60}
      - {series: 'stackyard_domain_certificate_failing{domain="a.test"}', values: 1x60}
      - {series: 'stackyard_certificate_expiry_timestamp_seconds{certificate="api", instance="h1"}', values: 86400x60}
      - {series: 'container_fs_usage_bytes{id="/", instance="h1"}', values: 95x60}
      - {series: 'container_fs_limit_bytes{id="/", instance="h1"}', values: 100x60}
      - {series: 'stackyard_node_disk_full{node_name="h3"}', values: 1x60}
      - {series: 'stackyard_raft_lag_entries{node_name="h3"}', values: 5000x60}
      - {series: 'stackyard_raft_disk_sync_seconds_bucket{instance="h1", le="0.5"}', values: 0x60}
      - {series: 'stackyard_raft_disk_sync_seconds_bucket{instance="h1", le="1.0"}', values: 0+9x60}
      - {series: 'stackyard_raft_disk_sync_seconds_bucket{instance="h1", le="+Inf"}', values: 0+9x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="NodeNotReady"}', value: 1}
          - {labels: '{alertname="NodeNotScraped"}', value: 1}
          - {labels: '{alertname="EngineDown"}', value: 1}
          - {labels: '{alertname="NetworkProcessDown"}', value: 1}
          - {labels: '{alertname="TasksMissing"}', value: 1}
          - {labels: '{alertname="TasksFail"}', value: 1}
          - {labels: '{alertname="UpdateStopped"}', value: 1}
          - {labels: '{alertname="VolumeUnavailable"}', value: 1}
          - {labels: '{alertname="VolumeCopyTooOld"}', value: 1}
          - {labels: '{alertname="NoCopyElsewhere"}', value: 1}
          - {labels: '{alertname="VolumeProofFailed"}', value: 1}
          - {labels: '{alertname="ScheduledRunFailed"}', value: 1}
          - {labels: '{alertname="DomainCertificateFailing"}', value: 1}
          - {labels: '{alertname="CertificateExpires"}', value: 1}
          - {labels: '{alertname="DiskNearlyFull"}', value: 1}
          - {labels: '{alertname="NodeWithoutRoom"}', value: 1}
          - {labels: '{alertname="ManagerLags"}', value: 1}
          - {labels: '{alertname="SlowDisk"}', value: 1}

  - name: a site fails for its database, while another is only deployed
    interval: 1m
    input_series:
      - {series: 'stackyard_raft_has_leader{instance="h1"}', values: 1x10}
      - {series: 'stackyard_domain_up{address="a.test", service="shop_web", stack="shop", instance="h1"}', values: 0x10}
      - {series: 'stackyard_domain_up{address="b.test", service="blog_web", stack="blog", instance="h1"}', values: 1x8 0 0}
      - {series: 'stackyard_service_replicas_unhealthy{service="shop_web", stack="shop", instance="h1"}', values: 2x10}
      - {series: 'stackyard_service_dependency_down{service="shop_web", stack="shop", dependency="shop_db", instance="h1"}', values: 1x10}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="DependencyDown"}', value: 1}
          - {labels: '{alertname="DomainDown"}', value: 1}
          - {labels: '{alertname="TasksUnhealthy"}', value: 1}
