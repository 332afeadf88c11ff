"""Asks the cluster and the disk about the paths that a project mounts, and applies the decision.

`stack.project_files.decision` has the rules. `deployable` loads this only for such projects.

The layout says what each mounted path becomes, such as a volume or a bind mount. Packs hold the
content of large paths, and are sent to the cluster's registry. To take over a directory is to turn
it into a volume where it is, on its node.
"""

import base64
import contextlib
import functools
import os
import time
import zlib
from collections.abc import Callable, Collection, Mapping, Sequence
from http import HTTPStatus

import msgspec
from msgspec.structs import replace

from stack.check.refusals import translated
from stack.compose.loader import Loaded
from stack.compose.tree import fail
from stack.compose.types import Compose
from stack.console.project import report
from stack.console.terminal import one_line, say
from stack.deploy.planning.stack_reader import read_services, secrets_with_checksums
from stack.engine.client import EngineClient
from stack.engine.own_node import own_node
from stack.engine_api.file_comparison import Comparison
from stack.engine_api.host_paths import is_within, may_hold_data
from stack.engine_api.packs import PACKS_LABEL
from stack.engine_api.project_files import Archive, pack_archive
from stack.errors import ComposeError, EngineError, NotFound
from stack.project_files.cluster import NodeAway
from stack.project_files.content import Written
from stack.project_files.decision import UNTRUSTED_LINK, decide
from stack.project_files.disk import ProjectDisk
from stack.project_files.facts import Facts, Node, facts_of
from stack.project_files.layout import Layout, in_few_lines
from stack.project_files.mounting import mounted
from stack.project_files.records import new_records
from stack.project_files.uses import uses_in
from stack.translate.object_names import scoped, stack_label
from stack.translate.stack_spec import PathTable, StackSpec, TakeOver
lazy from stack.check.kept_storage import suits
lazy from stack.features.registry.packs import has_packs, send_packs  # few deployments need it

_NODE_AWAY = 503


def stack_with_paths(
    loaded: Loaded, client: EngineClient, *, strict: bool, is_remote: bool = False
) -> StackSpec:
    """Translate a project for this cluster, and print what is new about its paths.

    With `is_remote` the project is translated as if this machine were not a node.

    Raises:
        ComposeError: a path cannot be deployed, or with `strict` there is a warning.
    """
    layout = laid_out(loaded, client, is_remote=is_remote)
    compose = mounted(layout)
    _report(layout, strict=strict)
    send = None
    if layout.packs:
        send = functools.partial(send_packs, client, compose.name, layout.packs)
    return replace(
        translated(replace(loaded, compose=compose)),
        created_paths=frozenset(layout.created),
        first_fills=tuple(layout.first_fills),
        take_overs=_take_overs(layout),
        path_table=_table(layout),
        send_packs=send,
        seen_storage=layout.facts.mounted,
        withheld=layout.withheld,
    )


def laid_out(loaded: Loaded, client: EngineClient, *, is_remote: bool = False) -> Layout:
    """Decide what the paths of a project become in a deployment to this cluster."""
    facts = _facts(client, loaded.compose.name)
    disk = ProjectDisk(loaded.directory, loaded.root.mark.file)
    cluster = _Cluster(client, loaded.compose, is_remote=is_remote)
    layout = Layout(loaded.compose, loaded.directory, disk, cluster, facts, loaded.choices)
    decide(layout)
    return layout


def check_linked_files(loaded: Loaded, client: EngineClient) -> None:
    """Refuse a secret, config or file of variables that is read through a container's link.

    A directory around the project does not count, as a container could edit the compose file there.

    Raises:
        ComposeError: the link leads out of a directory to which containers write.
    """
    written = {use.local for use in uses_in(loaded.compose) if use.is_written}
    written |= _facts(client, loaded.compose.name).written
    apart = Written(frozenset(one for one in written if not is_within(loaded.directory, one)))
    disk = ProjectDisk(loaded.directory, loaded.root.mark.file)
    for file in loaded.named_files:
        if link := disk.untrusted_link(file.path, apart):
            target = one_line(os.path.realpath(file.path))
            way_out = f"if the link is yours, name its target instead, {target}"
            raise fail(file.mark, file.key, f"{link} {UNTRUSTED_LINK}: {way_out}")


def create_paths(wanted: StackSpec) -> None:
    """Create the missing directories of bind mounts on this node, as Compose does.

    Raises:
        ComposeError: that is not possible.
    """
    for path in sorted(wanted.created_paths):
        try:
            os.makedirs(path, exist_ok=True)  # noqa: PTH103 (pathlib is slow to import)
        except OSError as error:
            raise ComposeError(f"{path} cannot be created: {error.strerror}") from None


def _report(layout: Layout, *, strict: bool) -> None:
    """Print the layout's new notes and warnings in the order of the mounts, or raise its errors."""
    notes = [one for one in dict.fromkeys(layout.notes) if one.is_news]
    order = {one.path.key: number for number, one in enumerate(uses_in(layout.compose))}
    notes.sort(key=lambda one: order[one.key])
    if errors := [str(one) for one in notes if one.level == "error"]:
        raise ComposeError("\n".join(errors))
    report((one.notice for one in notes if one.level == "warning"), strict=strict)
    for note in in_few_lines([one for one in notes if one.level == "note"]):
        say(f"note: {one_line(str(note))}", err=True)


def _take_overs(layout: Layout) -> tuple[TakeOver, ...]:
    found = []
    for local, held in layout.volumes():
        if held.taken is None:
            continue
        mounted_at = layout.uses_of(local)[0].path
        one = TakeOver(
            volume=held.name,
            path=layout.relative(local),
            node_id=held.taken.node_id,
            directory=held.taken.directory,
            is_file=held.is_file,
            replaces=held.taken.replaces,
            place=f"{mounted_at.mark}: {mounted_at.key}",
        )
        found.append(one)
    return tuple(found)


def _table(layout: Layout) -> PathTable:
    before = tuple(sorted(layout.records.values(), key=lambda one: one.path))
    return PathTable(stored=layout.facts.records, before=before, after=new_records(layout))


def fact_reads(client: EngineClient, stack: str) -> list[Callable[[], object]]:
    """Return the reads that most decisions about paths need, for `EngineClient.reading_ahead`."""
    return [
        functools.partial(read_services, client, stack),
        client.volumes,
        functools.partial(secrets_with_checksums, client, stack),
    ]


def _facts(client: EngineClient, stack: str) -> Facts:
    """Ask the cluster about the stack's services, its volumes, and the secrets that fill them."""
    label = stack_label(stack)
    services = list(read_services(client, stack).services.values())
    volumes = client.volumes()
    facts = facts_of(stack, services, volumes)
    unheld = {one.source for one in facts.binds if not one.held_on} - facts.homes.keys()
    if any(map(may_hold_data, unheld)):  # a stored service may mount a laptop's paths
        facts = facts_of(stack, services, volumes, client.tasks({"label": label}))
    if not any(one.secret for one in facts.fills):
        return facts
    secrets = secrets_with_checksums(client, stack)
    by_name = {one["Spec"]["Name"]: one for one in secrets}
    running = {one.secret for one in facts.fills} & by_name.keys()
    lost = (name for name in running if _lacks_packs(client, by_name[name]["Spec"]["Labels"]))
    return replace(facts, secrets=by_name, without_packs=frozenset(lost))


def _lacks_packs(client: EngineClient, labels: Mapping[str, str]) -> bool:
    if PACKS_LABEL not in labels:
        return False
    return not has_packs(client, labels)


class _Cluster:
    """Asks the managers; the methods are described in `stack.project_files.cluster.Cluster`."""

    def __init__(self, client: EngineClient, compose: Compose, *, is_remote: bool) -> None:
        self._client = client
        self._compose = compose
        self._is_not_a_node = is_remote  # a machine that is no node asks only once
        self._own_nodes: dict[str, Node | str] = {}
        self._inspect = functools.cache(client.node)

    def now_ns(self) -> int:
        return time.time_ns()

    def own_node(self, path: str) -> Node | str:
        if path not in self._own_nodes:
            self._own_nodes[path] = "" if self._is_not_a_node else self._ask_for_own_node(path)
        return self._own_nodes[path]

    def _ask_for_own_node(self, path: str) -> Node | str:
        found = None
        with contextlib.suppress(EngineError):  # a token that may only read
            found = own_node(self._client, [path])
        self._is_not_a_node = found is None
        if found is not None and path in found.same:
            return Node(found.id, found.name)
        if found is not None and path in found.unknown:
            return f"{found.name} does not offer it for a bind mount"
        return ""

    def why_not_on(self, node: Node, constraints: Sequence[str]) -> str:
        inspected = self._inspect(node.id)
        if inspected["Spec"].get("Availability", "active") != "active":
            return f"{node.name} takes no new tasks"
        if not suits(constraints, inspected):
            return f"constraints keep its services away from {node.name}"
        return ""

    def sent_files(self, path: str) -> Collection[str]:
        return {name for files in self._archived_files for name in files.get(path, ())}

    @functools.cached_property
    def _archived_files(self) -> list[Mapping[str, list[str]]]:
        """The names in each archive of the services that this deployment describes."""
        stack = self._compose.name
        described = {scoped(stack, service.name) for service in self._compose.services}
        specs = (one["Spec"] for one in self._client.stack_services(stack))
        containers = (
            one["TaskTemplate"]["ContainerSpec"] for one in specs if one["Name"] in described
        )
        used = {secret["SecretID"] for one in containers for secret in one.get("Secrets") or ()}
        query = {"filters": {"label": {stack_label(stack): True}}, "files": 1}
        secrets = self._client.request("GET", "/secrets", query)
        return [one.get("Files") or {} for one in secrets if one["ID"] in used]

    def compare(self, volume: str, path: str, archive: Archive) -> Comparison | None:
        body = {"Archive": base64.b64encode(zlib.compress(pack_archive(archive))).decode()}
        route = f"/stackyard/volumes/{volume}/compare"
        try:
            found = self._client.request("POST", route, {"path": path}, body, is_repeatable=True)
            return msgspec.convert(found, Comparison)
        except NotFound:
            return None
        except EngineError as error:
            if error.status == _NODE_AWAY:
                raise NodeAway from None
            if error.status == HTTPStatus.FORBIDDEN:  # the node applies its rule all the same
                return None
            raise
