"""Constants of the built-in HTTPS reverse proxy that the client and the managers share.

``stack proxy up`` deploys its stack, and `cluster.features.proxy.leader` fills its directory.
"""

from typing import Final

STACK: Final = "stackyard-entry"
SERVICE: Final = f"{STACK}_caddy"

FEATURE: Final = "entry"
"""Marks a node that can run the proxy: it can route to services, and allows exec."""

DIRECTORY: Final = "/run/entry"
"""A tmpfs in the proxy's container: `storage` is Caddy's, and `routes` has a directory per domain.

A route is an empty file there, named by its path with commas for slashes, "=", and its target:
``,api,v1=10.0.0.7:8080``, or ``=example.com`` for a redirect. Caddy starts once `routes` exists.
"""

PATH_PART: Final = r"[A-Za-z0-9_~.-]{1,40}"
MAX_LABELS: Final = 9
MAX_PATH_PARTS: Final = 3

LOCAL_ADDRESS: Final = "127.0.0.1:2020"
"""Where Caddy answers inside its container; ``/visit?domain=NAME`` makes it get a certificate."""

PROBE_PATH: Final = "/.well-known/stackyard-entry"
"""On port 80 the proxy answers it with the cluster's ID."""
