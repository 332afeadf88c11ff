"""The routes of features beside those of the core."""

import pytest

from cluster.api.routing import Route
from cluster.api.serving.request_handler import CORE_ROUTES
from cluster.api.serving.served_routes import ServedRoutes
from cluster.daemon.feature_list import FEATURES
from cluster.daemon.process import feature_routes_of
from tests.unit.cluster.api.route_handler import handler


def test_the_routes_of_features_are_loaded_once_and_only_for_a_path_that_may_need_them() -> None:
    loads = []

    def load() -> list[Route]:
        loads.append(None)
        return [Route("GET", "/stackyard/toy", handler)]

    routes = ServedRoutes(CORE_ROUTES, load)
    assert routes.find("GET", "/stackyard/tokens") is not None
    assert routes.find("GET", "/images/json") is None
    assert not loads
    assert not routes.has_effect("GET", "/stackyard/toy", {})
    assert routes.find("GET", "/stackyard/unknown") is None
    assert len(loads) == 1


def test_every_route_of_a_listed_feature_is_on_a_path_of_the_cluster() -> None:
    routes = ServedRoutes(CORE_ROUTES, lambda: feature_routes_of(FEATURES))
    assert routes.find("GET", "/stackyard/unknown") is None


def test_a_feature_cannot_add_a_route_to_a_path_of_the_engine() -> None:
    routes = ServedRoutes(CORE_ROUTES, lambda: [Route("GET", "/toy", handler)])
    with pytest.raises(AssertionError, match="/toy"):
        routes.find("GET", "/stackyard/unknown")
