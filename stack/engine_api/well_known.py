"""Defines the names that both ends of the API use: labels, headers and predefined networks.

Labels of `com.docker` are those of Docker's own client and engine.  The document in
`EXTENSION_LABEL` is described by `stack.engine_api.extensions`.
"""

from collections.abc import Mapping
from typing import Final

NAMESPACE_LABEL: Final = "com.docker.stack.namespace"
"""On every object of a stack: the stack's name."""

IMAGE_LABEL: Final = "com.docker.stack.image"
"""On a service of a stack: its image as the compose file names it."""

LOGIN_LABEL: Final = "com.stackyard.ssh"
"""On a node: its SSH destination, as ``stack node add`` was given it."""

EXTENSION_LABEL: Final = "com.stackyard.ext"
"""On a service: the settings that the Engine API has no member for."""

DECLARED_NETWORKS_LABEL: Final = "com.stackyard.declared-networks"
"""On a service: what its file says of networks that limit ports, if these exist otherwise."""

WRITTEN_PORTS_LABEL: Final = "com.stackyard.written-ports"
"""On a stored service whose ports the managers have limited: those that its client has sent."""

UNLIMITED_PORTS_LABEL: Final = "com.stackyard.unlimited-ports"
"""Shown on a service whose ports are more open than a deployment would leave them."""

PUBLIC_PORTS_LABEL: Final = "com.stackyard.public-ports"
"""On a service: the published ports that are meant for everybody, separated by commas."""

MAY_COMPLETE_LABEL: Final = "com.stackyard.may-complete"
"""On a service without a restart policy: a task that exits with 0 by itself is not replaced."""

NO_ENTRYPOINT: Final = ("",)
"""As the ``Command`` of a container: the image's entrypoint is cleared.

An empty list cannot say so, as it means that the member is not set. The engine knows this value
too, so Docker Swarm clears the entrypoint as well.
"""

EARLY_CHECKS_LABEL: Final = "com.stackyard.early-checks"
"""On a service: with "false", only the engine runs the health check of a starting task."""

LOG_NAME_DETAIL: Final = "com.stackyard.name"
"""In the details of a log's line, on request: the names of its task and node, as in "web.1@h2"."""

CONTAINER_NAME_LABEL: Final = "com.stackyard.container-name"
"""On a service: its ``container_name``, which is otherwise only one of its aliases."""

STOPPED_LABEL: Final = "com.stackyard.stopped"
STOPPED_CONSTRAINT: Final = "node.id==stopped"
"""What ``stack stop`` gives a service; see `stack.engine_api.stopping`."""

INTERIM_STOP_LABEL: Final = "com.stackyard.interim-stop"
"""On a service that a command has stopped only to start it again; no rollback returns to that."""

MANUAL_JOB_LABEL: Final = "com.stackyard.job.manual"
"""On a service that comes from a file's ``jobs``: whether a user may run it, "true" or "false"."""

RUN_LABEL: Final = "com.stackyard.run"
"""On the container of ``stack run``: whether its output goes to a client, or only to its log."""
ATTACHED: Final = "attached"
DETACHED: Final = "detached"

ASIDE_LABEL: Final = "com.stackyard.aside"
"""Of a volume that was set aside; the value is its former name."""

KEPT_UNTIL_LABEL: Final = "com.stackyard.aside.until"
"""On a volume that a restore has set aside: when it is deleted, in seconds since 1970."""

CONTENT_LABEL: Final = "com.stackyard.content"
"""On a secret or config of a stack: the digest of its content, which identifies the version."""

VERSION_LABEL: Final = "com.stackyard.version-of"
"""On a version whose name has a suffix: the name without it."""

SHARED_BY_LABEL: Final = "com.stackyard.shared-by"
"""On a network of no stack: the stacks that join it even if their files declare it as their own."""

REBALANCE_LABEL: Final = "com.stackyard.rebalance"
"""On the cluster: each new value requests once that tasks be spread over the nodes again."""

REBOOT_LABEL: Final = "com.stackyard.reboot"
"""On the cluster and on a node while ``stack node reboot`` works on them; alerts then wait."""

DRAIN_STOPS_LABEL: Final = "com.stackyard.drain-stops-at"
"""On a drained node: tasks that cannot move run until this time, in seconds since 1970."""

CLEANUP_LABEL: Final = "com.stackyard.cleanup"
"""On the cluster: if it is "off", nodes remove no images and no build cache by themselves."""

ENCRYPT_LABEL: Final = "com.stackyard.encrypt"
"""On the cluster: unless it is "false" or missing, every new network is encrypted.

A new cluster gets "true" if the request has no such label."""

ENCRYPTION_PORT_LABEL: Final = "com.stackyard.encryption-port"
"""On the cluster: the UDP port of WireGuard on all nodes."""

DEFAULT_ENCRYPTION_PORT: Final = 4788
"""Beside the port of plain networks; a host's own WireGuard usually has 51820."""

TOKEN_PORT: Final = 2372
"""The TCP port on which managers accept remote tokens; 2373 to 2378 have other uses."""

PERSONAL: Final = "personal"
"""In ``Allow`` of a new token, it asks for a personal token."""

PERSON: Final = "person "
"""Precedes the name of a personal token's holder, in the audit log and in a stack's history."""

RETIRED_KEY_LABEL: Final = "com.stackyard.retired-key"
"""On a node: a public WireGuard key. If it is the node's current key, the node makes a new one."""

VOLUME_LABEL: Final = "com.stackyard.volume"
"""On a volume: `SCRATCH` if tasks may begin with an empty one on any node, or `SHARED`."""

SCRATCH: Final = "scratch"
SHARED: Final = "shared"
"""All tasks that mount the volume run on its node, and may write to it at the same time."""

NODE_ID_LABEL: Final = "com.docker.swarm.node.id"
SERVICE_ID_LABEL: Final = "com.docker.swarm.service.id"
SERVICE_NAME_LABEL: Final = "com.docker.swarm.service.name"
TASK_ID_LABEL: Final = "com.docker.swarm.task.id"
"""On a task's container, as are the two above; details of log lines have the same names."""

REGISTRY_AUTH_HEADER: Final = "X-Registry-Auth"
"""The login at an image's registry."""

LEASE_HEADER: Final = "X-Stackyard-Lease"
"""The token of the lease, the lock of a deployment, under which a request changes a stack."""

RESTORE_HEADER: Final = "X-Stackyard-Restore"
"""How a cluster is to be restored from the backup in the request's body."""


PAGE_HEADER: Final = "X-Stackyard-Page"
"""On requests that `stack dashboard` relays: the response has no values of settings, and the
server refuses what the dashboard has no use for."""

CSRF_HEADER: Final = "X-Csrf-Token"
"""On the dashboard's changing requests: a token that other pages in the browser cannot know."""

PREDEFINED_NETWORKS: Final[Mapping[str, str]] = {"bridge": "bridge", "host": "host", "none": "null"}
"""The networks that every engine has by itself, with their drivers.  Services may name them."""

FREE_SPACE: Final = (
    "free space with 'stack image prune' and 'stack volume prune'; 'docker system df' on the node "
    "shows what else uses space"
)
"""The advice for a node whose disk is nearly full."""

PLAIN_IMAGE: Final = r"[a-z0-9]+(?:[./-][a-z0-9]+)*(?::[a-z0-9][a-z0-9.-]{0,127})?"
"""Most images, so that `stack` seldom needs the whole pattern, which takes long to compile."""


def taken_by_local_network(name: str, node: str) -> str:
    """Return the error for a stack's network whose name is that of a network of one engine."""
    return (
        f"network with name {name} already exists as a local network of {node}, probably left by "
        "docker compose or by an earlier deployment with driver: bridge: run 'docker compose down' "
        f"(without -v) or 'docker network rm {name}' there, or give this one another name"
    )


MAX_LOOKUPS = 16
"""One request asks for the digests of so many images, as their registries are asked at once."""
