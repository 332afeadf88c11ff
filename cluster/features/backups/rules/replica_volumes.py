"""Recognizes the volumes of programs that replicate their own data, such as etcd.

The cluster cannot tell a replica from a shard. It trusts the compose file, which turns both kinds
of backups off for a volume that may be lost. `obstacles` and `lost_data` then ask for no backup,
which would take a single member back in time.
"""

from cluster.locality.homes import home_node
from cluster.locality.storage import Storage, Use, storage_map, uses_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.store.state import ClusterState


def has_peers(state: ClusterState, volume: Storage) -> bool:
    """Whether a volume belongs to one replica, and another node has that of another replica."""
    return bool(_uses_with_peers(state, volume))


def is_left_to_peers(state: ClusterState, volume: Storage) -> bool:
    """Whether a volume `has_peers`, and its user has declined backups."""
    policies = (policy_of(use.mount) for use in _uses_with_peers(state, volume))
    return any(policy.offsite is False and not policy.is_wanted for policy in policies)


def _uses_with_peers(state: ClusterState, volume: Storage) -> list[Use]:
    home = home_node(state, volume.name)
    if volume.kind != "volume" or home is None:
        return []
    storages = storage_map(state)
    found = []
    for service in storages.group_of(volume).services:
        uses = [use for slot in storages.slots_of(service) for use in uses_of(service, slot)]
        for own in uses:
            if own.storage != volume or not own.is_of_slot or own.is_anonymous:
                continue
            peers = (home_node(state, use.storage.name) for use in uses if use.mount == own.mount)
            if any(node is not None and node.id != home.id for node in peers):
                found.append(own)
    return found
