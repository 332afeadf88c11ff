"""The fixtures of the API's tests, for the routes of features."""

from tests.unit.cluster.api.conftest import api, engine_says, local_node, manager, with_engine

__all__ = ["api", "engine_says", "local_node", "manager", "with_engine"]
