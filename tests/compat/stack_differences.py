"""Where a stack's objects differ from those of `docker stack deploy` 28.2.2, and why."""

_FURTHER = "Many keys that Swarm ignores take effect, such as `shm_size` and `security_opt`."

DIFFERENCES: dict[str, str] = {
    "container-name": "`container_name` becomes a DNS name of the service, as long as it has one replica. The label `com.stackyard.container-name` records it.",
    "environment-null": "A variable that is listed without a value is left out if it is not set.",
    "ignored": _FURTHER,
    "links": "An alias in `links` becomes a DNS name of the linked service.",
    "oom-score": _FURTHER,
    "restart-no": '`restart: "no"` is honoured. Swarm ignores it and always restarts the service.',
    "restart-on-failure": "For `restart: on-failure`, the output of `docker service inspect` omits `MaxAttempts: 0`; retries are still unlimited.",
    "shm-size": _FURTHER,
    "tmpfs-key": _FURTHER,
    "tmpfs-mode": _FURTHER,
}
"""Cases in which we send something else, and why, for docs/reference/compose-differences.md."""
