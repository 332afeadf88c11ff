"""Says which written anonymous volumes are caches, the only data that a service goes on without.

`renewal` gives a cache up when its node is lost, and a failover restores it unasked. Every other
written volume is data, whatever it is called.
"""

from typing import Final

from cluster.model.volumes.volume import AnonymousVolume
from cluster.store.state import ClusterState
from stack.engine_api.databases import is_cache as is_cache_server
from stack.engine_api.host_paths import is_within, normal_path

_TRANSIENT_TREES: Final = ("/run", "/var/run", "/var/cache", "/var/log")
"""A program does not count on finding again what it has left below these."""

_TEMPORARY_DIRECTORIES: Final = frozenset(("/tmp", "/var/tmp"))  # noqa: S108
"""A volume below these is another matter: it is there to keep something, as /tmp/kafka-logs is."""


def is_cache(state: ClusterState, name: str) -> bool:
    """Whether a volume is a written anonymous one that is a cache."""
    if state.cluster is None or name not in state.cluster.anonymous_volumes:
        return False
    home = state.cluster.volume_homes.get(name)
    has_database = home is not None and bool(home.databases)
    return is_for_cache(state, state.cluster.anonymous_volumes[name], has_database=has_database)


def is_for_cache(state: ClusterState, volume: AnonymousVolume, *, has_database: bool) -> bool:
    """Whether an anonymous volume is a cache; `has_database` says that it has a server's files.

    The volume of a server such as Redis is one only if the image has asked for it. A user who
    lists it among the service's volumes wants to keep it.
    """
    target = normal_path(volume.target)
    if target in _TEMPORARY_DIRECTORIES or any(is_within(target, one) for one in _TRANSIENT_TREES):
        return not has_database
    service = state.service_by_name(volume.service)
    if service is None:
        return False
    container = service.spec.task_template.container
    if any(normal_path(mount.target) == target for mount in container.mounts):
        return False
    return is_cache_server(container.image, (*container.command, *container.args))
