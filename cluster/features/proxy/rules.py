"""Converts between the reverse proxy's files (routes, certificates) and the state; pure.

Each directory of Caddy's storage, such as that of one certificate, is one secret: its files by
their paths, in MessagePack.
"""

import base64
import hashlib
import io
import re
import tarfile
from collections.abc import Mapping
from typing import Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.ids import NewId, SecretId, TaskId
from cluster.model.meta import Meta
from cluster.model.secrets_configs import Secret, SecretSpec
from cluster.model.task import Task
from cluster.store import proxy
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

_PART: Final = r"/(?!\.)[A-Za-z0-9_@+.-]{1,200}"
_KEPT: Final = re.compile(
    rf"(?:acme{_PART}/users|certificates{_PART}|pki/authorities){_PART}{_PART}"
)
"""Each kind has one depth: a file in the place of a directory would keep tasks from starting."""

_MAX_DIRECTORY_BYTES: Final = 64 * 1024
_MAX_DIRECTORIES: Final = 3000
_MAX_STORED_BYTES: Final = 32 * 1024 * 1024
_MAX_LINES: Final = 200_000
_CROWDED: Final = 1200
_TOO_MUCH: Final = "the reverse proxy's storage has more than certificates"


def kept_tasks(state: ClusterState) -> dict[TaskId, Task]:
    """Return the tasks that get keys; not those that should end, whatever their nodes report."""
    return {
        one.id: one for one in proxy.proxy_tasks(state) if one.is_wanted and one.status.container
    }


def route_files(state: ClusterState) -> frozenset[str]:
    """Return the paths of the files below ``routes``."""
    ingress = {network.id for network in state.networks if network.spec.ingress}
    files: set[str] = set()
    for service, route, holder in proxy.claimed_routes(state):
        vips = [one.address for one in service.endpoint.virtual_ips if one.network_id in ingress]
        if holder is service and vips:
            target = route.redirect or f"{vips[0]}:{route.port}"
            files.add(f"{route.name}/{route.path.replace('/', ',')}={target}")
    return frozenset(files)


def unpacking(files: Mapping[str, bytes], directory: str) -> str:
    """Return shell commands that write files; names and contents are never words of the shell."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size, member.mode = len(content), 0o600
            archive.addfile(member, io.BytesIO(content))
    text = base64.encodebytes(packed.getvalue()).decode()
    return f"base64 -d <<'_' | tar -xom -C {directory}\n{text}_\n"


def reported_directories(text: bytes) -> dict[str, bytes]:
    """Return the data of secrets by their names, for the storage's lines as ``PATH:LINE``.

    Raises:
        InvalidArgument: it is too large.
    """
    lines: dict[str, list[bytes]] = {}
    for line in text.split(b"\n", _MAX_LINES):
        path, _, content = line.partition(b":")
        lines.setdefault(path.decode(errors="replace"), []).append(content + b"\n")
    directories: dict[str, dict[str, bytes]] = {}
    for name in filter(_KEPT.fullmatch, lines):
        digest = hashlib.sha256(name.rpartition("/")[0].encode()).hexdigest()
        directories.setdefault(proxy.SECRET_PREFIX + digest[:20], {})[name] = b"".join(lines[name])
    found = {name: msgspec.msgpack.encode(one, order="sorted") for name, one in directories.items()}
    is_large = len(found) > _MAX_DIRECTORIES or text.count(b"\n") > _MAX_LINES
    if is_large or any(len(data) > _MAX_DIRECTORY_BYTES for data in found.values()):
        raise InvalidArgument(_TOO_MUCH)
    return found


def surplus_directories(state: ClusterState, reported: Mapping[str, bytes]) -> list[str]:
    """Return the paths of the certificates whose domains no service has, if there are many."""
    if len(reported) <= _CROWDED:
        return []
    names = {route.name for _, route, _ in proxy.claimed_routes(state)}
    paths = (path.split("/") for data in reported.values() for path in proxy.files_in(data))
    return sorted({"/".join(p[:3]) for p in paths if p[0] == "certificates" and p[2] not in names})


def store_directories(
    before: Mapping[str, bytes], after: Mapping[str, bytes], new_id: NewId, tx: Transaction
) -> None:
    """Store the directories that Caddy has written, and remove those that it has cleaned away.

    Raises:
        InvalidArgument: all stored ones together would be too much.
    """
    stored = proxy.stored_directories(tx.state)
    for name in sorted(before.keys() | after.keys()):
        data, secret = after.get(name), stored.get(name)
        if secret is not None:
            is_mounted = tx.state.services.count("secret", secret.id)
            if is_mounted or data in (before.get(name), secret.spec.data):
                continue
            tx.delete(secret)
        if data is not None:
            spec = SecretSpec(name=name, data=data)
            tx.create(Secret(id=SecretId(new_id()), meta=Meta(), spec=spec))
    sizes = [len(one.spec.data) for one in proxy.stored_directories(tx.state).values()]
    if len(sizes) > _MAX_DIRECTORIES or sum(sizes) > _MAX_STORED_BYTES:
        raise InvalidArgument(_TOO_MUCH)
