"""The reverse proxy and a service behind it."""

import json

from cluster.features.proxy.feature import PROXY
from cluster.features.proxy.outages import outage_findings
from cluster.model.messages.diagnosis import Finding
from cluster.model.units import Timestamp
from cluster.store.state import ClusterState
from stack.engine_api.proxy import (
    CONFIG_LABEL,
    CONFIG_VERSION,
    FILES_LABEL,
    FILES_VERSION,
    SERVICE,
    STACK,
)
from stack.engine_api.well_known import EXTENSION_LABEL
from tools.support.builders import make_service

ROUTES = json.dumps({"http": [{"name": "a.test", "port": 80}]})
WEB = make_service("web", labels={EXTENSION_LABEL: ROUTES})
CADDY = make_service(
    SERVICE,
    labels={"com.docker.stack.namespace": STACK},
    container_labels={FILES_LABEL: FILES_VERSION, CONFIG_LABEL: str(CONFIG_VERSION)},
)


def setup_findings(state: ClusterState, now: Timestamp) -> list[Finding]:
    """The proxy's findings without outages, for a state whose services have no tasks."""
    outages = list(outage_findings(state, now))
    return [one for one in PROXY.findings(state, now) if one not in outages]
