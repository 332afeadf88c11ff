# Alerts for a Stackyard cluster. All managers show the same state, hence "max by". One that
# knows no leader may have an old one, so it does not count.

groups:
  - name: stackyard
    rules:
      - alert: NoLeader
        expr: (max(stackyard_raft_has_leader) or vector(0)) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The cluster has no leader, so nothing is deployed or replaced
          description: Containers keep running. `stack cluster doctor` on a manager says which managers are missing.

      - alert: NodeNotReady
        expr: max by (node_name) (stackyard_node_ready and on (instance) stackyard_raft_has_leader == 1) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node_name }} is not ready: its tasks run on other nodes or wait for it"
          description: "`stack node ls` says why."

      - alert: NodeNotScraped
        expr: up{job="stackyard"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: stackd on {{ $labels.instance }} does not serve its metrics

      - alert: EngineDown
        expr: stackyard_engine_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The Docker Engine on {{ $labels.instance }} does not respond

      - alert: NetworkProcessDown
        expr: stackyard_netd_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "stack-netd on {{ $labels.instance }} does not respond: new tasks get no networks there"

      - alert: TasksMissing
        expr: >
          max by (stack, service) (stackyard_service_replicas_running and on (instance) stackyard_raft_has_leader == 1)
          < max by (stack, service) (stackyard_service_replicas_wanted and on (instance) stackyard_raft_has_leader == 1)
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.service }} runs only {{ $value }} of its tasks"
          description: "`stack ps` shows the errors of the others."

      - alert: TasksUnhealthy
        expr: max by (stack, service) (stackyard_service_replicas_unhealthy and on (instance) stackyard_raft_has_leader == 1) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.service }} has tasks that fail their check or do not listen: see stack status"

      - alert: DependencyDown
        expr: max by (stack, dependency) (stackyard_service_dependency_down and on (instance) stackyard_raft_has_leader == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.dependency }} has no healthy task, and other services need it"

      - alert: DomainDown
        expr: max by (address, service) (stackyard_domain_up and on (instance) stackyard_raft_has_leader == 1) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No healthy task answers for {{ $labels.address }}: see stack cluster doctor"

      - alert: TasksFail
        expr: sum by (stack, service) (increase(stackyard_task_failures_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: Tasks of {{ $labels.service }} have failed {{ $value | humanize }} times in 15 minutes

      - alert: UpdateStopped
        expr: >
          max by (stack, service, state)
          (stackyard_service_update_info{state=~"paused|rollback_paused"} and on (instance) stackyard_raft_has_leader == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The update of {{ $labels.service }} has stopped: {{ $labels.state }}"

      - alert: VolumeUnavailable
        expr: max by (volume, node_name) (stackyard_volume_available and on (instance) stackyard_raft_has_leader == 1) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The data of volume {{ $labels.volume }} is on {{ $labels.node_name }}, which is not ready"

      - alert: VolumeCopyTooOld
        expr: time() - max by (volume) (stackyard_volume_copy_timestamp_seconds) > max by (volume) (stackyard_volume_copy_max_age_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Volume {{ $labels.volume }} has no recent backup: see stack cluster doctor"

      - alert: NoCopyElsewhere
        expr: max by (volume) (stackyard_elsewhere_failing and on (instance) stackyard_raft_has_leader == 1) == 1 or time() - max by (volume) (stackyard_elsewhere_timestamp_seconds) > max by (volume) (stackyard_elsewhere_max_age_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.volume }} has no recent off-site backup: see stack cluster doctor"

      - alert: VolumeProofFailed
        expr: max by (volume) (stackyard_volume_proof_failed and on (instance) stackyard_raft_has_leader == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backups of volume {{ $labels.volume }} have failed their restore test: see stack cluster doctor"

      - alert: ScheduledRunFailed
        expr: max by (service) (stackyard_schedule_failed and on (instance) stackyard_raft_has_leader == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A run of {{ $labels.service }} has not completed: see stack service runs"

      - alert: DomainCertificateFailing
        expr: max by (domain) (stackyard_domain_certificate_failing and on (instance) stackyard_raft_has_leader == 1) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.domain }} cannot get a new certificate: see stack proxy status"

      - alert: NodeWithoutRoom
        expr: max by (node_name) (stackyard_node_disk_full and on (instance) stackyard_raft_has_leader == 1) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.node_name }} is down to its reserve: the node gets no new tasks or images"
          description: "`stack cluster doctor` names the disk, and says how to free space."

      - alert: DiskNearlyFull
        expr: container_fs_usage_bytes{id="/"} / container_fs_limit_bytes{id="/"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The engine's disk on {{ $labels.instance }} is {{ $value | humanizePercentage }} full
          description: "`stack image prune` removes images that no service uses."

      # Nodes renew theirs when at least 18 of its 90 days are left: this one cannot reach a manager.
      # Where `stack cluster ca --cert-expiry` sets less than 35 days, lower the limit.
      - alert: CertificateExpires
        expr: stackyard_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The certificate '{{ $labels.certificate }}' on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: ManagerLags
        expr: max by (node_name) (stackyard_raft_lag_entries) > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Manager {{ $labels.node_name }} lags {{ $value }} changes behind the leader

      - alert: SlowDisk
        expr: histogram_quantile(0.9, sum by (instance, le) (rate(stackyard_raft_disk_sync_seconds_bucket[10m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of manager {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write: changes are slow"
