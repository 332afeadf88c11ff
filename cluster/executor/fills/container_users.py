"""Finds the user who needs to own the files that a container has mounted.

`volume_fills` and `read_only_paths` use it. The image is read through a container of its own, which
is never started: in the task's container, the mounts hide the image's directories.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.fills.file_access import Owner
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.services.container import owner_number

_VARIABLES: Final = (
    ("PUID", "PGID"),
    ("USER_UID", "USER_GID"),
    ("USERMAP_UID", "USERMAP_GID"),
    ("USER_ID", "GROUP_ID"),
    ("UID", "GID"),
)
"""Environment variables that tell an image which starts as root which user to switch to."""

_READER: Final = "stackyard-image-reader"  # one name, so that crashes leave one container at most
_REMEMBERED: Final = 1000  # results in the cache; it is emptied when it is full
_LEAST_FIELDS: Final = 4  # a line of /etc/group has so many, and one of /etc/passwd more


class _Row(NamedTuple):
    """A user in ``/etc/passwd``, or a group in ``/etc/group``."""

    name: str
    number: str
    gid: str  # the primary group of a user; it has no meaning for a group


class User(NamedTuple):
    """The users that need to own a mounted path, with their IDs on the host.

    `of_data` works with the path's data. `of_keys` gets the path if others may not read it, as with
    a private key. The two differ if the container starts as root and only the owner of its image's
    volumes shows which user it switches to.
    """

    of_data: Owner
    of_keys: Owner


class ContainerUsers:
    """Reads the images of one engine, and remembers what it has found."""

    def __init__(self, engine: Engine, cluster_id: str) -> None:
        """Use `engine`, which the caller opens."""
        self._engine = engine
        self._labels = {CLUSTER_LABEL: cluster_id}
        self._reading = asyncio.Lock()
        self._known: dict[object, dict[str, User]] = {}

    async def at(
        self, container: Mapping[str, Any], targets: tuple[str, ...], root: Owner
    ) -> dict[str, User]:
        """Return the user for each target of an inspected container.

        If the container runs as root, the user is the owner of the target in the image. `root` has
        the host's IDs of the container's root.
        """
        user = container["Config"].get("User")
        variables = container["Config"].get("Env") or ()
        configured = user_of("", variables, b"", b"")
        key = container["Image"], user, configured, targets, root
        async with self._reading:
            if key not in self._known:
                if len(self._known) >= _REMEMBERED:
                    self._known.clear()
                async with self._reader(container["Image"]):
                    if user:
                        passwd = await self._content("/etc/passwd")
                        group = await self._content("/etc/group")
                        configured = user_of(user, variables, passwd, group)
                    volumes = sorted(container["Config"].get("Volumes") or ())
                    self._known[key] = await self._users(targets, volumes, configured, root)
            return self._known[key]

    async def _users(
        self, targets: Iterable[str], volumes: Iterable[str], configured: Owner | None, root: Owner
    ) -> dict[str, User]:
        """Return the user of each target; `volumes` are the VOLUMEs of the image."""
        volume_owners = [await self._owner(volume, configured, root) for volume in volumes]
        # A server that starts as root usually becomes the owner of its image's volumes.
        server = next((owner for owner in volume_owners if owner.uid != root.uid), root)
        users = {}
        for target in targets:
            owner = await self._owner(target, configured, root)
            users[target] = User(of_data=owner, of_keys=server if owner.uid == root.uid else owner)
        return users

    @contextlib.asynccontextmanager
    async def _reader(self, image: str) -> AsyncIterator[None]:
        """Keep a container of the image, never started, from which its files can be read."""
        payload = {"Image": image, "Entrypoint": ["none"], "Labels": self._labels}
        try:
            with contextlib.suppress(NotFound):
                await self._engine.remove(_READER)
            await self._engine.create(_READER, payload, (await self._engine.running()).newest)
            yield
        except FailedPrecondition as error:  # the engine is still at work for a cancelled task
            raise Unavailable(str(error)) from error
        finally:
            with contextlib.suppress(ClusterError):
                await self._engine.remove(_READER)

    async def _content(self, path: str) -> bytes:
        file = await self._engine.read_file(_READER, path)
        if file is None:
            return b""
        _, content = file
        return content

    async def _owner(self, target: str, configured: Owner | None, root: Owner) -> Owner:
        """Return the configured user, or else the owner of a path in the image, on the host."""
        if configured is not None:
            return configured.on_host(root)
        file = await self._engine.read_file(_READER, target)
        if file is None:
            return root
        header, _ = file
        owner = Owner(header.uid, header.gid)
        is_on_host = owner.uid >= root.uid  # older engines report the numbers on the host
        return owner if is_on_host else owner.on_host(root)


def user_of(user: str, variables: Iterable[str], passwd: bytes, group: bytes) -> Owner | None:
    """Return the user that a container runs as or becomes, None for root or an unknown one."""
    candidates = [_named_user(user, passwd, group), *_users_in(variables)]
    for uid, gid in candidates:
        if number := owner_number(uid):
            return Owner(number, owner_number(gid) or 0)
    return None


def _named_user(user: str, passwd: bytes, group: bytes) -> tuple[str, str]:
    """Return the UID and the GID for ``USER[:GROUP]``; a name that is unknown stays as it is."""
    name, _, group_name = user.partition(":")
    accounts = (row for row in _rows(passwd) if name in (row.name, row.number))
    account = next(accounts, _Row(name="", number=name, gid="0"))
    gids = (row.number for row in _rows(group) if row.name == group_name)
    return account.number, next(gids, group_name) or account.gid


def _users_in(variables: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield each UID and GID that the environment names; without a GID, it is the UID."""
    values = {}
    for variable in variables:
        name, _, value = variable.partition("=")
        values[name] = value
    for uid_name, gid_name in _VARIABLES:
        if uid_name in values:
            yield values[uid_name], values.get(gid_name) or values[uid_name]


def _rows(table: bytes) -> Iterator[_Row]:
    for line in table.decode(errors="replace").splitlines():
        fields = line.split(":")
        if len(fields) >= _LEAST_FIELDS:
            name, _password, number, gid, *_ = fields
            yield _Row(name, number, gid)
