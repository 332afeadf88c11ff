"""Decides which services are replaced start-first although their spec names no order; pure.

`cluster.orchestrator.slot_reconciler` acts on it where the new task's node has room for both tasks.
No spec stores the result, so every client gets it, and a change of it replaces no task.
"""

from cluster.locality.anonymous import has_anonymous
from cluster.locality.places import VolumePlaces
from cluster.model.services.service import Service
from cluster.model.tasks.hooks import extensions_of
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.well_known import CONTAINER_NAME_LABEL


def starts_first_by_default(state: ClusterState, service: Service) -> bool:
    """Whether a service has a domain, and nothing that speaks against a second container."""
    spec = service.spec
    extensions = extensions_of(spec.task_template)
    policies = filter(None, (spec.update_config, spec.rollback_config))
    if not extensions.has_http or any(policy.order == "stop-first" for policy in policies):
        return False
    mounts = spec.task_template.container.mounts
    writes = any(mount.type != "tmpfs" and not mount.read_only for mount in mounts)
    has_host_port = any(port.publish_mode == "host" for port in spec.ports)
    if writes or has_host_port or extensions.addresses or CONTAINER_NAME_LABEL in spec.labels:
        return False
    has_data = VolumePlaces(state, Timestamp(0)).has_one_writer(service)
    return not (has_data or has_anonymous(state, spec.name))
