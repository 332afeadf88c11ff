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
from stack.engine.payloads import Json
from stack.engine_api.file_comparison import COMPARE_TIMEOUT_S, Comparison
from stack.engine_api.host_paths import is_within, may_hold_data
from stack.engine_api.project_files import pack_archive
from stack.errors import ComposeError, EngineError, NotFound
from stack.project_files.cluster import Answer, NodeAway, Question
from stack.project_files.content import Written
from stack.project_files.decision import UNTRUSTED_LINK, decide
from stack.project_files.disk import ProjectDisk, project_disk
from stack.project_files.facts import Facts, Node, facts_of
from stack.project_files.layout import Layout, in_few_lines
from stack.project_files.mounting import mounted
from stack.project_files.records import new_records
from stack.project_files.uses import uses_in
from stack.translate.object_names import scoped, stack_label
from stack.translate.stack_spec import PathTable, StackSpec, TakeOver
lazy from stack.check.kept_storage import suits
lazy from stack.features.registry.packs import blobs_of, manifest_reads, send_packs  # few need it

_NODE_AWAY = 503
_MAX_ASKED_PATHS = 100
_MAX_ASKED_LENGTH = 400
"""The managers refuse a question about many more paths, or about so many longer ones."""


def stack_with_paths(
    loaded: Loaded, client: EngineClient, *, strict: bool, is_remote: bool = False
) -> StackSpec:
    """Translate a project for this cluster, and print what is new about its paths.

    With `is_remote` the project is translated as if this machine were not a node.

    Raises:
        ComposeError: a path cannot be deployed, or with `strict` there is a warning.
    """
    layout = laid_out(loaded, client, is_remote=is_remote, is_deployed=not loaded.is_only_shown)
    compose = mounted(layout)
    _report(layout, strict=strict)
    send = None
    if layout.packs:
        stored = {blob for blobs in layout.cluster.stored_blobs().values() for blob in blobs}
        send = functools.partial(send_packs, client, compose.name, layout.packs, stored=stored)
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


def laid_out(
    loaded: Loaded, client: EngineClient, *, is_remote: bool = False, is_deployed: bool = False
) -> Layout:
    """Decide what the paths of a project become in a deployment to this cluster."""
    facts = _facts(client, loaded.compose.name)
    manifests = sorted(set(facts.manifests.values()))
    cluster = _Cluster(client, loaded.compose, manifests, is_remote=is_remote)
    with project_disk(loaded) as disk:
        layout = Layout(
            loaded.compose,
            loaded.directory,
            disk,
            cluster,
            facts,
            replace(loaded.choices, runner_checkout=_runner_checkout()),
            is_deployed=is_deployed,
        )
        decide(layout)
    return layout


def _runner_checkout() -> str:
    """Return the directory of this job of GitHub Actions or GitLab; "" outside a pipeline."""
    return os.environ.get("GITHUB_WORKSPACE") or os.environ.get("CI_PROJECT_DIR", "")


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


def fact_reads(client: EngineClient, compose: Compose) -> list[Callable[[], object]]:
    """Return the reads that most decisions about paths need, for `EngineClient.reading_ahead`."""
    stack = compose.name
    reads: list[Callable[[], object]] = [
        functools.partial(read_services, client, stack),
        client.volumes,
        functools.partial(secrets_with_checksums, client, stack),
    ]
    if paths := _writable_paths(compose):
        reads.append(functools.partial(own_node, client, paths))
    only_read = (use.local for use in uses_in(compose) if not (use.is_data or use.is_on_hosts))
    if any(map(os.path.isdir, only_read)):
        reads.append(functools.partial(_secrets_with_names, client, stack))
    return reads


def _writable_paths(compose: Compose) -> list[str]:
    """Return as many of a project's writable paths as one question about them can have."""
    paths = (use.local for use in uses_in(compose) if use.is_data and not use.is_on_hosts)
    plain = (path for path in paths if len(path) <= _MAX_ASKED_LENGTH and path.isprintable())
    return list(dict.fromkeys(plain))[:_MAX_ASKED_PATHS]


def _secrets_with_names(client: EngineClient, stack: str) -> list[Json]:
    """List a stack's secrets; those that hold read-only paths have the names of their files."""
    query = {"filters": {"label": {stack_label(stack): True}}, "files": 1}
    return list(client.request("GET", "/secrets", query))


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
    return replace(facts, secrets={one["Spec"]["Name"]: one for one in secrets})


class _Cluster:
    """Asks the managers; the methods are described in `stack.project_files.cluster.Cluster`."""

    def __init__(
        self, client: EngineClient, compose: Compose, manifests: Collection[str], *, is_remote: bool
    ) -> None:
        self._client = client
        self._compose = compose
        self._manifests = manifests
        self._is_not_a_node = is_remote  # a machine that is no node asks only once
        self._own_nodes: dict[str, Node | str] = {}
        self._inspect = functools.cache(client.node)

    def now_ns(self) -> int:
        return time.time_ns()

    def own_node(self, path: str) -> Node | str:
        if path not in self._own_nodes and not self._is_not_a_node:
            self._ask_for_own_node(path)
        return self._own_nodes.get(path, "")

    def _ask_for_own_node(self, wanted: str) -> None:
        """Ask about a path; the first request also covers the other writable ones."""
        paths = [] if self._own_nodes else _writable_paths(self._compose)
        if wanted not in paths:
            paths.append(wanted)
        found = None
        with contextlib.suppress(EngineError):  # a token that may only read
            found = own_node(self._client, paths)
        if found is None:
            self._is_not_a_node = True
            return
        for path in paths:
            if path in found.same:
                self._own_nodes[path] = Node(found.id, found.name)
            elif path in found.unknown:
                self._own_nodes[path] = f"{found.name} does not offer it for a bind mount"
            else:
                self._own_nodes[path] = ""

    def why_not_on(self, node: Node, constraints: Sequence[str]) -> str:
        inspected = self._inspect(node.id)
        if inspected["Spec"].get("Availability", "active") != "active":
            return f"{node.name} takes no new tasks"
        if not suits(constraints, inspected):
            return f"constraints keep its services away from {node.name}"
        return ""

    def stored_blobs(self) -> Mapping[str, Collection[str]]:
        return self._blobs

    @functools.cached_property
    def _blobs(self) -> Mapping[str, Collection[str]]:
        return blobs_of(self._client, self._manifests) if self._manifests else {}

    def sent_files(self, path: str) -> Collection[str]:
        return {name for files in self._archived_files for name in files.get(path, ())}

    @functools.cached_property
    def _archived_files(self) -> list[Mapping[str, list[str]]]:
        """The names in each archive of the services that this deployment describes."""
        stack = self._compose.name
        described = {scoped(stack, service.name) for service in self._compose.services}
        specs = (one["Spec"] for one in read_services(self._client, stack).services.values())
        containers = (
            one["TaskTemplate"]["ContainerSpec"] for one in specs if one["Name"] in described
        )
        used = {secret["SecretID"] for one in containers for secret in one.get("Secrets") or ()}
        secrets = _secrets_with_names(self._client, stack)
        return [one.get("Files") or {} for one in secrets if one["ID"] in used]

    def compare(self, questions: Sequence[Question]) -> list[Answer]:
        client = self._client
        calls = list(map(self._comparing, questions))
        usual_s = client.timeout_s
        client.timeout_s = usual_s + COMPARE_TIMEOUT_S  # the manager gives up on the node first
        try:
            with client.reading_ahead(*calls):
                if self._manifests:  # last, as nothing long can follow them in one round trip
                    client.read_ahead(*manifest_reads(client, self._manifests))
                return list(map(self._answer, calls))
        finally:
            client.timeout_s = usual_s

    def _comparing(self, question: Question) -> Callable[[], object]:
        """Return the call that asks a question."""
        listed = zlib.compress(pack_archive(question.archive), zlib.Z_BEST_SPEED)
        body = {"Archive": base64.b64encode(listed).decode(), "OnlyNames": question.only_names}
        route = f"/stackyard/volumes/{question.volume}/compare"
        query = {"path": question.path}
        return lambda: self._client.request("POST", route, query, body, changes_nothing=True)

    def _answer(self, ask: Callable[[], object]) -> Answer:
        try:
            return msgspec.convert(ask(), Comparison)
        except NotFound:
            return None
        except EngineError as error:
            if error.status == _NODE_AWAY:
                return NodeAway()
            if error.status == HTTPStatus.FORBIDDEN:  # the node applies its rule all the same
                return None
            raise
