"""The reverse proxy and a service behind it."""

import json

from stack.engine_api.proxy import SERVICE, STACK
from stack.engine_api.well_known import EXTENSION_LABEL
from tools.support.builders import make_service

ROUTES = json.dumps({"http": [{"name": "a.test", "port": 80}]})
WEB = make_service("web", labels={EXTENSION_LABEL: ROUTES})
CADDY = make_service(SERVICE, labels={"com.docker.stack.namespace": STACK})
