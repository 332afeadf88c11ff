"""Deploy tokens: credentials that can only deploy certain stacks, or that can only read.

`cluster.commands.access.tokens` creates and authenticates them. A remote token also includes the
managers' addresses and key fingerprint, so that a pipeline needs nothing else to connect.

A personal token stands for a person. It is read-only, or else makes its holder an administrator.
It names no stacks, so code that takes it for a deploy token allows nothing.
"""

import re
from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Final

from msgspec.structs import replace

from cluster.model.ids import TokenId
from cluster.model.meta import Meta
from cluster.model.spec_struct import ObjectStruct
from cluster.model.units import DurationNs, Timestamp
from stack.engine_api.previews import DATA_FROM
from stack.engine_api.proxy import STACK as PROXY_STACK

GRANTABLE: Final[Mapping[str, str]] = {
    "privileged": "privileged containers",
    "host-binds": "mounts of the nodes' files, and volumes of other drivers",
    "host-namespaces": "the nodes' network, processes, IPC, host name, users and cgroups",
    "devices": "the nodes' devices, and drivers that give them",
    "capabilities": "capabilities beyond the engine's usual ones",
    "unconfined": "other profiles, runtimes and annotations than the engine's usual ones",
    "volumes": "named volumes without the stack's name as a prefix",
    "log-drivers": "log drivers that send logs to other hosts",
    "ports": "published ports below 1024 except 80 and 443, and the cluster's own ports",
    "exec": "commands and files in the containers of its services",
}
"""Permissions that an administrator can grant to a token, with the settings that need them."""

HTTP: Final = "http="
"""Begins the permission for a domain; "*." before a domain stands for all below it."""

PORT: Final = "port="
VOLUME: Final = "volume="
CAPABILITY: Final = "capability="
"""These begin the narrow permissions, each a part of "ports", "volumes" or "capabilities"."""

CLUSTER_PORTS: Final = frozenset({*range(2375, 2379), 4788, 4789, 7946})
"""The ports of the engines and the cluster, which have no narrow permission."""

MILD_CAPABILITIES: Final = ("IPC_LOCK", "SYS_NICE")
"""The capabilities that have a narrow permission; they take a node's resources, not the node."""

_PORT_WORD: Final = re.compile(rf"{PORT}([1-9][0-9]{{,4}})")
_VOLUME_WORD: Final = re.compile(rf"{VOLUME}[a-zA-Z0-9][a-zA-Z0-9_.-]{{,254}}")
_LAST_PORT: Final = 65535

WORKERS_ONLY: Final = "workers-only"
"""Stored with the permissions, but restricts: services must run on workers only."""

READ_ONLY: Final = "read-only"
"""The only permission of a token that reads the whole cluster, and has no stacks."""

_DISABLED: Final = "disabled:"
_READER: Final = "reader:"
"""The prefix with which the digest of a read-only token is stored."""


def is_narrow(word: str) -> bool:
    """Whether a word is a valid permission for one port, volume or capability."""
    if port := _PORT_WORD.fullmatch(word):
        number = int(port[1])
        return number <= _LAST_PORT and number not in CLUSTER_PORTS
    if word.startswith(CAPABILITY):
        return word.removeprefix(CAPABILITY) in MILD_CAPABILITIES
    return _VOLUME_WORD.fullmatch(word) is not None


class RemoteKey(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The TLS key that managers use on the port for remote tokens, which all share this key."""

    certificate_pem: str
    key_pem: str

    def __repr__(self) -> str:
        """Leave the key out."""
        return "RemoteKey(...)"


class PreviewLimits(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """What a token for previews may have (`cluster.commands.access.preview_tokens`)."""

    most_previews: int
    most_memory_bytes: int  # the sum of the memory limits of their tasks
    default_memory_bytes: int  # the limit that clients give to a service without one
    longest_lifetime_ns: DurationNs


class DeployToken(
    ObjectStruct, frozen=True, kw_only=True, gc=False, tag="deploy token", tag_field="kind"
):
    """A deploy token; the store has only a digest of its secret.

    Writer: the API's commands.
    """

    id: TokenId
    meta: Meta
    name: str
    digest: str  # SHA-256 of the secret in hexadecimal digits; with a prefix while the token is
    # disabled, so that no secret matches, and with another if it is read-only
    stacks: tuple[str, ...]  # names, in which * matches any characters
    until: Timestamp = Timestamp(0)  # 0 for never
    allowed: tuple[str, ...] = ()  # its permissions, and `WORKERS_ONLY`; or `READ_ONLY`
    networks: tuple[str, ...] = ()  # names of networks outside its stacks that services may join
    remote_key: RemoteKey | None = None  # only a remote token has it
    addresses: tuple[str, ...] = ()  # for the text of a remote token, instead of the managers' own
    previews: PreviewLimits | None = None  # only a token for previews has them
    is_personal: bool = False
    renewed_at: Timestamp = Timestamp(0)  # when a rotation last set `until`
    issued_by: str = ""  # who has created or last rotated it, and so has seen its secret

    @property
    def is_of_administrator(self) -> bool:
        """Whether it only identifies its holder, and does not restrict them."""
        return self.is_personal and not self.is_read_only

    @property
    def is_read_only(self) -> bool:
        """Whether it reads the whole cluster, without the values of its settings."""
        return READ_ONLY in self.allowed

    @property
    def grants(self) -> tuple[str, ...]:
        """Its stacks, permissions and networks, in words."""
        stacks = (f"stack {name}" for name in self.stacks)
        networks = (f"network {name}" for name in self.networks)
        return (*stacks, *self.allowed, *networks)

    @property
    def secret_digest(self) -> str:
        """The digest of the secret alone."""
        return self.digest.removeprefix(_DISABLED).removeprefix(_READER)

    def with_secret(self, digest: str) -> DeployToken:
        """Return the enabled token with the digest of another secret."""
        return replace(self, digest=_READER + digest if self.is_read_only else digest)

    @property
    def is_disabled(self) -> bool:
        """Whether it is invalid until an administrator confirms it."""
        return self.digest.startswith(_DISABLED)

    def disabled(self) -> DeployToken:
        """Return the disabled token."""
        return self if self.is_disabled else replace(self, digest=_DISABLED + self.digest)

    def confirmed(self) -> DeployToken:
        """Return the enabled token."""
        return replace(self, digest=self.digest.removeprefix(_DISABLED))

    def covers(self, stack: str) -> bool:
        """Whether the token may deploy a stack.

        For a token for previews that depends on the state, so the stored one covers no stack.
        """
        return self.previews is None and self.matches(stack)

    def matches(self, stack: str) -> bool:
        """Whether a stack's name fits a pattern; false for "", and for the reverse proxy's."""
        is_open = stack.lower() not in {"", PROXY_STACK}
        return is_open and any(fnmatchcase(stack, pattern) for pattern in self.stacks)

    def covers_domain(self, name: str) -> bool:
        """Whether its services may use a domain."""
        return any(fnmatchcase(HTTP + name, word) for word in self.allowed)

    def may_copy(self, stack: str) -> bool:
        """Whether it may fill its previews from the backups of a stack."""
        return DATA_FROM + stack in self.allowed

    def covers_name(self, name: str, *, longer_than: int = 0) -> bool:
        """Whether a name can belong to an object of its stacks: STACK_NAME.

        Only stacks whose names have more than `longer_than` characters count.
        """
        return any(
            name[at] == "_" and self.covers(name[:at])
            for at in range(longer_than + 1, max(1, len(name) - 1))
        )

    def __repr__(self) -> str:
        """Name the token without its digest."""
        return f"DeployToken(name={self.name!r}, stacks={self.stacks!r})"
