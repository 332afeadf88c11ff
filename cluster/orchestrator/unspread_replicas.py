"""Keeps the replicas of an earlier release on their node, if only that has their data.

They would otherwise begin to spread with their next restart (`cluster.locality.replicas`). No task
is replaced for this, as all of them are on that node already.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from cluster.locality.replicas import has_one_copy
from cluster.model.ids import NewId, ServiceId
from cluster.model.services.service import Service
from cluster.model.tasks.volume_mounts import may_be_spread
from cluster.model.units import Timestamp
from cluster.store.change import NOTHING, Change, ChangePlan
from cluster.store.state import ClusterState


class UnspreadReplicas:
    """Lets replicas share their storage if it has one copy; one key a service."""

    name = "unspread replicas"
    writes = frozenset({"Service.shares_storage"})

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:
        item = change.item
        return (item.id,) if isinstance(item, Service) and may_be_spread(item) else ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:
        return [service.id for service in state.services if may_be_spread(service)]

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:
        service = state.service(ServiceId(key))
        if service is None or not may_be_spread(service) or not has_one_copy(state, service):
            return NOTHING
        return ChangePlan(update=(replace(service, shares_storage=True),))
