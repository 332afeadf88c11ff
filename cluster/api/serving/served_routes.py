"""Adds the routes of features to those of the core, when a request may need one.

`request_handler` finds its routes here. The routes of features bring most of a manager's code with
them, and a worker seldom gets a request for one.
"""

from collections.abc import Callable, Iterable
from functools import cached_property

from cluster.api.routing import Match, Route, RouteTable


class ServedRoutes(RouteTable):
    """The routes of the core and of features, which only add to paths that the cluster owns."""

    def __init__(self, core: Iterable[Route], load_features: Callable[[], Iterable[Route]]) -> None:
        """Index the core's routes; they take precedence over those of features."""
        super().__init__(core)
        self._load_features = load_features

    def find(self, method: str, path: str) -> Match | None:
        """Return the route for a path without version, None if there is none."""
        match = super().find(method, path)
        if match is None and self.is_cluster_path(path):
            return self._of_features.find(method, path)
        return match

    @cached_property
    def _of_features(self) -> RouteTable:
        table = RouteTable(self._load_features())
        for route in table.routes:
            assert self.is_cluster_path(route.pattern), f"{route.pattern}: begin with /stackyard"
        return table
