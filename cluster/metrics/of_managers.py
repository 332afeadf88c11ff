"""Declares the metrics that every manager serves: of the cluster's state, and of Raft."""

from typing import Final

from cluster.metrics.page import gauge, histogram

_SERVICE: Final = ("service", "stack")
_NODE: Final = ("node_id", "node_name")
LEADER: Final = gauge("swarm_manager_leader", "Whether this manager leads.")
NODES: Final = gauge("swarm_manager_nodes", "Nodes by state.", "state")
TASKS: Final = gauge("swarm_manager_tasks_total", "Tasks by state, including ended.", "state")
SERVICES: Final = gauge("swarm_manager_services_total", "Services.")
NETWORKS: Final = gauge("swarm_manager_networks_total", "Networks of the cluster.")
SECRETS: Final = gauge("swarm_manager_secrets_total", "Secrets.")
CONFIGS: Final = gauge("swarm_manager_configs_total", "Configs.")

NODE_READY: Final = gauge(
    "stackyard_node_ready", "Whether a node is ready, as managers see it.", *_NODE
)
NODE_DISK_FULL: Final = gauge(
    "stackyard_node_disk_full", "Whether a node gets no new tasks for lack of disk space.", *_NODE
)
NODE_VOLUMES: Final = gauge("stackyard_node_volumes", "Named volumes of a node.", *_NODE)
VOLUME_AVAILABLE: Final = gauge(
    "stackyard_volume_available",
    "Whether the node with the data of a volume is ready.",
    "volume",
    *_NODE,
)
VOLUME_VERIFIED: Final = gauge(
    "stackyard_volume_last_proof_timestamp_seconds",
    "When a restore test of a volume last passed; 0 for never.",
    "volume",
)
RESTORE_TEST_FAILED: Final = gauge(
    "stackyard_volume_proof_failed", "Whether the last restore test of a volume failed.", "volume"
)
BACKUP_TIME: Final = gauge(
    "stackyard_volume_copy_timestamp_seconds",
    "The time of the newest backup of a volume on another node; 0 without one.",
    "volume",
)
BACKUP_MAX_AGE: Final = gauge(
    "stackyard_volume_copy_max_age_seconds",
    "The age at which a volume's backup is overdue.",
    "volume",
)
BACKUPS_MISSING: Final = gauge(
    "stackyard_volume_copies_missing", "How many of a volume's backups are missing.", "volume"
)
OFFSITE_TIME: Final = gauge(
    "stackyard_elsewhere_timestamp_seconds",
    "The time of the newest off-site snapshot of a volume, or of `(cluster)`; 0 without one.",
    "volume",
)
OFFSITE_MAX_AGE: Final = gauge(
    "stackyard_elsewhere_max_age_seconds",
    "The age at which an off-site backup is overdue.",
    "volume",
)
OFFSITE_FAILING: Final = gauge(
    "stackyard_elsewhere_failing",
    "Whether the off-site backup has failed, is paused, or has no destination.",
    "volume",
)
REPLICAS_WANTED: Final = gauge(
    "stackyard_service_replicas_wanted",
    "Tasks that a service should run, without those that have completed; for global services, one "
    "for each suitable node.",
    *_SERVICE,
)
REPLICAS_RUNNING: Final = gauge(
    "stackyard_service_replicas_running",
    "Running tasks of a service that do not fail their health check.",
    *_SERVICE,
)
REPLICAS_UNHEALTHY: Final = gauge(
    "stackyard_service_replicas_unhealthy",
    "Tasks that fail their health check, or accept no connections on the port of a domain.",
    *_SERVICE,
)
DEPENDENCY_DOWN: Final = gauge(
    "stackyard_service_dependency_down",
    "Always 1; a service that a running one requires, directly or not, has no healthy task.",
    *_SERVICE,
    "dependency",
)
REPLICAS_COMPLETED: Final = gauge(
    "stackyard_service_replicas_completed",
    "Tasks of a one-shot that have exited with 0, and are not started again.",
    *_SERVICE,
)
JOB_WANTED: Final = gauge(
    "stackyard_job_completions_wanted", "Tasks that a job must complete.", *_SERVICE
)
JOB_COMPLETED: Final = gauge(
    "stackyard_job_completions", "Tasks of a job that have completed.", *_SERVICE
)
SCHEDULE_NEXT: Final = gauge(
    "stackyard_schedule_next_run_timestamp_seconds",
    "When a scheduled service runs next; 0 while it is paused.",
    *_SERVICE,
)
SCHEDULE_SUCCEEDED: Final = gauge(
    "stackyard_schedule_last_success_timestamp_seconds",
    "When a run of a scheduled service last completed; 0 for never.",
    *_SERVICE,
)
SCHEDULE_RUNNING: Final = gauge(
    "stackyard_schedule_running", "Whether a run of a scheduled service is under way.", *_SERVICE
)
SCHEDULE_FAILED: Final = gauge(
    "stackyard_schedule_failed",
    "Whether a run has failed, or was skipped or missed, and none has completed since.",
    *_SERVICE,
)
DOMAIN_UP: Final = gauge(
    "stackyard_domain_up",
    "Whether the reverse proxy runs, a healthy task accepts connections for a domain or path, and"
    " its requests do not mostly fail.",
    "address",
    *_SERVICE,
)
DOMAIN_EXPIRY: Final = gauge(
    "stackyard_domain_certificate_expiry_timestamp_seconds",
    "When a domain's certificate expires, or 0 if it has none.",
    "domain",
)
DOMAIN_FAILING: Final = gauge(
    "stackyard_domain_certificate_failing",
    "Whether the last attempt to obtain a domain's certificate failed.",
    "domain",
)
UPDATE_STATE: Final = gauge(
    "stackyard_service_update_info",
    "Always 1; the state of a service's last update, such as completed or paused.",
    *_SERVICE,
    "state",
)
ROLLOUT_STATE: Final = gauge(
    "stackyard_stack_rollout_info",
    "Always 1; the state of a stack's last deployment.",
    "stack",
    "state",
)
REVISION: Final = gauge(
    "stackyard_stack_revision", "The number of a stack's newest revision.", "stack"
)
PUSHED_IMAGES: Final = gauge(
    "stackyard_pushed_images", "Images that users have pushed to the cluster."
)

RAFT_TERM: Final = gauge("stackyard_raft_term", "Raft's term; elections raise it.")
RAFT_HAS_LEADER: Final = gauge("stackyard_raft_has_leader", "Whether this manager knows a leader.")
RAFT_VOTERS: Final = gauge("stackyard_raft_voters", "Managers with a vote.")
RAFT_COMMITTED: Final = gauge(
    "stackyard_raft_committed_index", "The newest log entry known to be committed."
)
RAFT_APPLIED: Final = gauge(
    "stackyard_raft_applied_index", "The newest log entry in this manager's state."
)
COMMIT_TIME: Final = histogram(
    "swarm_raft_transaction_latency_seconds",
    "Time from the proposal of a change until it is committed, on the leader.",
)
SYNC_TIME: Final = histogram(
    "stackyard_raft_disk_sync_seconds", "Time that the disk takes to sync the log."
)
SNAPSHOT_TIME: Final = histogram(
    "swarm_raft_snapshot_latency_seconds", "Time to encode and write a snapshot of the state."
)
