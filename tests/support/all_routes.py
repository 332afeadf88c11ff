"""The routes of the core and of all listed features, as ``stackd`` serves them."""

from cluster.api.routing import RouteTable
from cluster.api.serving.request_handler import CORE_ROUTES
from cluster.daemon.feature_list import FEATURES

ROUTES = RouteTable((*CORE_ROUTES, *(route for one in FEATURES for route in one.routes)))
