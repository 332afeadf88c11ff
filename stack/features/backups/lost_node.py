"""Chooses the backups of a dead node's volumes, and restores them for ``stack node add --replace``.

The choice is made once, when the user is shown the backups' ages. So a node that is away for a
moment makes a restore fail, and never makes it take an older backup.
"""

from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import quote

from stack.console.terminal import one_line, say
from stack.console.volume_jobs import data_job, print_steps
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, stack_in
from stack.errors import EngineError, NotFound, StackError, Unavailable
from stack.features.backups.offsite import OFFSITE_PATH, slow_request
from stack.hosts.succession import BackupSource, Succession, volumes_at_home


def settled_volumes(client: EngineClient, node_id: str, timeout_s: float) -> Json:
    """Return the list of all volumes, once no restore or failover holds one of a dead node."""
    listed: Json = {}

    def is_settled() -> bool:
        listed.update(client.volumes())
        return not any("Hold" in one for one in volumes_at_home(listed, node_id).values())

    late = StackError("a volume of the node is still being restored: see 'stack volume ls'")
    Poller().wait_until(is_settled, lambda: late, timeout_s)
    return listed


def choose_sources(client: EngineClient, listed: Json, node_id: str) -> dict[str, BackupSource]:
    """Return a source for each volume of a dead node that has one: a node, or else off-site."""
    lost = volumes_at_home(listed, node_id)
    sources = {}
    for backups in listed["Copies"]:
        name = backups["Name"]
        if name not in lost or lost[name].get("IsRenewable") or backups.get("IsBehindMembers"):
            continue
        stack = stack_in(lost[name])
        keepers = ("", *(kept["NodeID"] for kept in backups["Kept"]))
        keeper_id = next((one for one in keepers if _can_restore(client, name, one)), None)
        if keeper_id is not None:
            sources[name] = BackupSource(stack=stack, keeper_id=keeper_id)
        elif backups.get("Elsewhere", {}).get("TakenAt"):
            sources[name] = BackupSource(stack=stack, is_offsite=True)
    return sources


class _Request(NamedTuple):
    """Where to GET the plan of a restore, and where to POST it."""

    plan_path: str
    begin_path: str
    query: Json


class LostVolumes:
    """The volumes of a removed node, and the node that gets them."""

    def __init__(
        self, client: EngineClient, succession: Succession, successor: Node, timeout_s: float
    ) -> None:
        self._client = client
        self._succession = succession
        self._successor = successor
        self._timeout_s = timeout_s

    def restore(self) -> list[str]:
        """Restore those that are still lost, and return the errors; no stack holds up another."""
        sources = self._succession.sources
        errors = []
        for source in dict.fromkeys(sources.values()):
            names = [name for name in sources if sources[name] == source]
            try:
                self._restore_together(names, source)
            except StackError as error:
                errors.append(f"the restore of {', '.join(names)} has failed: {error}")
        return errors

    def _restore_together(self, wanted: Sequence[str], source: BackupSource) -> None:
        client = self._client
        old_id = self._succession.node_id
        lost = volumes_at_home(settled_volumes(client, old_id, self._timeout_s), old_id)
        names = [name for name in wanted if name in lost]
        if not names:
            return
        request = self._request_for(names, source)
        try:
            plan = slow_request(client, "GET", request.plan_path, request.query)
        except NotFound:
            if len(names) == 1:
                raise
            for name in names:  # they have no snapshot of a common moment
                self._restore_together([name], source)
            return
        for sentence in plan["Consequences"]:
            # The replacement restores the rest itself, and ends with commands for what is left.
            if sentence not in plan.get("AboutRest", ()):
                say(one_line(sentence))

        def begin() -> str:
            query = {**request.query, "join": 1}
            return str(slow_request(client, "POST", request.begin_path, query)["ID"])

        subject = ", ".join(names)
        with data_job(client, subject, begin) as job_id:
            print_steps(client, subject, job_id)

    def _request_for(self, names: Sequence[str], source: BackupSource) -> _Request:
        successor_id = self._successor["ID"]
        if source.is_offsite:
            path = f"{OFFSITE_PATH}/restore"
            return _Request(path, path, {"volumes": ",".join(names), "node": successor_id})
        query = {"node": source.keeper_id or None}
        if self._succession.availability == "active":  # else they run where the backup is
            query["to"] = successor_id
        path = _path_of(names)
        return _Request(f"{path}/recovery", f"{path}/recover", query)


def _can_restore(client: EngineClient, name: str, keeper_id: str) -> bool:
    try:
        client.request("GET", f"{_path_of([name])}/recovery", {"node": keeper_id or None})
    except Unavailable:
        raise
    except EngineError:
        return False
    return True


def _path_of(names: Sequence[str]) -> str:
    return f"/stackyard/volumes/{quote(','.join(names), safe='')}"
