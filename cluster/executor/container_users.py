"""Finds the user who needs to own what a container has mounted.

`volume_fills` and `read_only_paths` ask. The image is read through a container of its own, which is
never started: in the task's container, the mounts hide the image's directories.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any, Final, NamedTuple

from cluster.engine.engine import Engine
from cluster.errors import ClusterError, FailedPrecondition, NotFound, Unavailable
from cluster.executor.create_payload import CLUSTER_LABEL
from cluster.executor.file_access import Owner
from cluster.model.container import owner_number

_VARIABLES: Final = (
    ("PUID", "PGID"),
    ("USER_UID", "USER_GID"),
    ("USERMAP_UID", "USERMAP_GID"),
    ("USER_ID", "GROUP_ID"),
    ("UID", "GID"),
)
"""By these, images that start as root are told which user to become."""

_READER: Final = "stackyard-image-reader"  # one name, so that crashes leave one container at most
_REMEMBERED: Final = 1000


class User(NamedTuple):
    """Who works with a mounted path, and who gets it if it is private, in the host's numbers.

    They differ where a container starts as root, and only its image's volumes show whom it becomes.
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

        For a container of root, who is `root` on the host, that is the owner in the image.
        """
        user = container["Config"].get("User")
        variables = container["Config"].get("Env") or ()
        told = user_of("", variables, b"", b"")
        key = container["Image"], user, told, targets, root
        async with self._reading:
            if key not in self._known:
                if len(self._known) >= _REMEMBERED:
                    self._known.clear()
                async with self._reader(container["Image"]):
                    if user:
                        tables = [await self._content(f"/etc/{one}") for one in ("passwd", "group")]
                        told = user_of(user, variables, *tables)
                    volumes = sorted(container["Config"].get("Volumes") or ())
                    self._known[key] = await self._users(targets, volumes, told, root)
            return self._known[key]

    async def _users(
        self, targets: Iterable[str], volumes: Iterable[str], told: Owner | None, root: Owner
    ) -> dict[str, User]:
        of_volumes = [await self._owner(one, told, root) for one in volumes]
        server = next((one for one in of_volumes if one.uid != root.uid), root)
        users = {}
        for target in targets:
            owner = await self._owner(target, told, root)
            users[target] = User(owner, server if owner.uid == root.uid else owner)
        return users

    @contextlib.asynccontextmanager
    async def _reader(self, image: str) -> AsyncIterator[None]:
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
        return file[1] if file else b""

    async def _owner(self, target: str, told: Owner | None, root: Owner) -> Owner:
        if told is None and (file := await self._engine.read_file(_READER, target)):
            told = Owner(file[0].uid, file[0].gid)
            if told.uid >= root.uid:  # older engines report the numbers on the host
                return told
        return told.on_host(root) if told else root


def user_of(user: str, variables: Iterable[str], passwd: bytes, group: bytes) -> Owner | None:
    """Return the user that a container runs as or becomes, None for root or an unknown one."""
    name, _, group_name = user.partition(":")
    accounts = _rows(passwd)
    account = next((row for row in accounts if name in (row[0], row[2])), ["", "", name, "0"])
    gids = (row[2] for row in _rows(group) if row[0] == group_name)
    pairs = [(account[2], next(gids, group_name) or account[3])]
    values = dict(one.partition("=")[::2] for one in variables)
    pairs += [(values[u], values.get(g) or values[u]) for u, g in _VARIABLES if u in values]
    for uid, gid in pairs:
        if number := owner_number(uid):
            return Owner(number, owner_number(gid) or 0)
    return None


def _rows(table: bytes) -> list[list[str]]:
    lines = table.decode(errors="replace").splitlines()
    return [row for line in lines if len(row := line.split(":")) > 3]
