"""Members of stored objects that several reconcilers write, and why they do not conflict."""

_SPEC = "a service has one mode; a rollout restores the specs of its stack, which ends all updates"
_RUNS = "a rollout restarts only jobs without a timetable"

SHARED_MEMBERS = {
    "Cluster.path_homes": "a home is only added where there is none",
    "Cluster.volume_homes": "a home is only added where there is none",
    "Service.endpoint": "a rollout restores the ports, the allocator adds addresses",
    "Service.job_began_at": _RUNS,
    "Service.job_iteration": _RUNS,
    "Service.previous_registry_auth": _SPEC,
    "Service.previous_spec": _SPEC,
    "Service.registry_auth": _SPEC,
    "Service.shares_storage": "both only set it, and a rollout only where no replicas are spread",
    "Service.spec": _SPEC,
    "Service.spec_version": _SPEC,
    "Service.update_status": _SPEC,
    "Task.desired_state": "it only advances, whoever comes first",
    "Task.status": "each makes transitions of its own, as in the table above",
}
