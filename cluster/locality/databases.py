"""Says whether a service is a database, by its data and, before it has any, by its image."""

from cluster.model.services.service import ServiceSpec
from cluster.store.state import ClusterState
from stack.engine_api.databases import is_database


def is_database_service(state: ClusterState, spec: ServiceSpec) -> bool:  # noqa: ARG001
    """Whether a service with this spec runs the server of a database; it need not be stored yet."""
    container = spec.task_template.container
    return is_database(container.image, (*container.command, *container.args))
