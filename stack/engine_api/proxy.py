"""Defines what client and managers agree on about the built-in HTTPS reverse proxy.

``stack proxy up`` deploys its stack, and `cluster.features.proxy.leader` fills its directory.
"""

from collections.abc import Mapping
from typing import Any, Final

STACK: Final = "stackyard-entry"
SERVICE: Final = f"{STACK}_caddy"

FILES_LABEL: Final = "com.stackyard.proxy-files"
DIRECTORY: Final = "/run/entry"
"""A container with that label gets this directory from its node: docs/design/reverse-proxy.md."""

FILES_VERSION: Final = "2"
"""The value of that label. A stored proxy may have version 1, or no such label."""

INCOMPATIBLE: Final = "the reverse proxy is too old to get domains, passwords and certificates"
REPLACE_PROXY: Final = "run 'stack proxy up', which keeps its options and certificates"

CONFIG_LABEL: Final = "com.stackyard.proxy-config"
CONFIG_VERSION: Final = 1
"""The value of that label. Raise it when Caddy's configuration gets a fix that visitors need."""

OUTDATED: Final = (
    "the reverse proxy has the configuration of an earlier release, which is slower and can break"
    " some requests"
)

SIMPLE_ROUTES: Final = "simple"
LASTING_OUTAGES: Final = "down"
REUSE_FILE: Final = "allowed/reuse"
"""These paths in `DIRECTORY` only make the proxy faster, so they need no version."""

REUSE_S: Final = 1.0
"""The proxy sends no request into a connection that is older than this."""

MEMORY_DIRECTORY: Final = "/dev/shm"  # noqa: S108 - the container's own
SAMPLE_NAME: Final = "requests"
"""The files there whose names begin with this have the proxy's latest requests."""

OWN_CERTIFICATE: Final = "own-"
CA_ACCOUNT: Final = "ca-account"
DNS_SETTINGS: Final = "dns"
CA_ROOT: Final = "ca-root"
"""The targets of the proxy's secrets; each of the user's own certificates has a number appended."""

ACCOUNT_LINE: Final = r"\s*(?P<key_id>\S+):(?P<mac_key>(?:[\w-]{4})+(?:[\w-]{2,3})?)=*\s*"
"""The content of `CA_ACCOUNT`: the ID of a key that the CA has issued, and the key in base64url."""

ON_MANAGERS: Final = "node.role==manager"
UP_AGAIN: Final = "run 'stack proxy up' again, with an up-to-date client"

HTTP_PORT: Final = 80
HTTPS_PORT: Final = 443
HAND_OVER: Final = 'see "A site that already uses port 80" in docs/reference/reverse-proxy.md'

PATH_PART: Final = r"[A-Za-z0-9_~.-]{1,40}"
MAX_LABELS: Final = 9
MAX_PATH_PARTS: Final = 3

_LABEL: Final = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
DOMAIN: Final = rf"(?=.{{,128}}$)(?:{_LABEL}\.){{1,{MAX_LABELS - 1}}}(?=[a-z]){_LABEL}"
ROUTE_PATH: Final = rf"(?:/(?!\.\.?(?:/|$)){PATH_PART}){{,{MAX_PATH_PARTS}}}"
"""The patterns of the domains and paths that the proxy can serve."""

WILDCARD: Final = "*."
"""Before a domain, it stands for each name that has one more label."""

WILDCARD_DIRECTORY: Final = "_."
"""It replaces `WILDCARD` in the names of directories, as Caddy takes a star there for a pattern."""

PLACEHOLDER_FILE: Final = "keys/_"
"""The self-signed certificate and its key, for clients that send no server name."""

LOOP_REMEDY: Final = (
    "if an nginx has `X-Forwarded-Proto $scheme`, write `$http_x_forwarded_proto` in place of"
    " `$scheme`; otherwise let the application trust that header"
)
"""What to do about a domain that redirects to itself."""

PROBE_PATH: Final = "/.well-known/stackyard-entry"
"""The proxy answers this path with the cluster's ID."""

NODE_CHECK_PATH: Final = "/.well-known/stackyard-node"
"""The health check for load balancers. The proxy passes it to the stack-netd of its own node."""

NODE_CHECK_HOST: Final = "169.254.90.2"
NODE_CHECK_PORT: Final = 1
"""There, stack-netd answers ``GET /HOST`` with 200 or 503; HOST is the one that was asked for."""


def is_incompatible_proxy(service: Mapping[str, Any]) -> bool:
    """Whether a service of ``GET /services`` is the proxy, and would misread the leader's files."""
    spec = service["Spec"]
    container = spec["TaskTemplate"].get("ContainerSpec") or {}
    return spec["Name"] == SERVICE and misreads_files(container.get("Labels"))


def misreads_files(container_labels: Mapping[str, str] | None) -> bool:
    """Whether a proxy with these labels was configured for another version of the files."""
    return (container_labels or {}).get(FILES_LABEL) != FILES_VERSION
