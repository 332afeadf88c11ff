"""Limits the size of a deploy token's stacks in the state, which every manager keeps in memory.

`guarded_store` checks each transaction of a token with it, after `token_scope`.

An object is in memory as a value, as a log entry until the next snapshot, and as a part of that
while it is written. Values with many small members take far more than their bytes, and each task
has a copy of its service's template.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from cluster.commands.name_owners import OtherStacks
from cluster.errors import PermissionDenied
from cluster.model.meta import Meta
from cluster.model.service import Service
from cluster.model.stack import stack_of
from cluster.model.token import DeployToken
from cluster.model.volume_mounts import mounts_of
from cluster.orchestrator.scheduled_services import tasks_of_run
from cluster.store.change import Deleted, StoredObject
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import port_settings_of

MOST_OBJECTS: Final = 5000
MOST_MIB: Final = 64
MOST_TASKS: Final = 5_000
MOST_SOURCES: Final = 1_000
"""Each allowed source of a port is a rule on every node, and a change loads all of them."""

MOST_VOLUMES: Final = 1_000
"""Those that its services mount, and those that its stacks have left on the nodes."""

_COPIES: Final = 3
_MEMBER_BYTES: Final = 80
"""What a small member takes, for example a label; measured."""

_MOST_KNOWN: Final = 20_000


class Sizes:
    """What objects take in a manager's memory; it remembers what it has measured."""

    def __init__(self) -> None:
        self._known: dict[tuple[str, Meta], int] = {}

    def of(self, item: StoredObject) -> int:
        """Return how many bytes an object takes."""
        key = item.id, item.meta
        if key not in self._known:
            if len(self._known) > _MOST_KNOWN:
                self._known.clear()
            self._known[key] = _size(item)
        return self._known[key]


def _size(item: StoredObject) -> int:
    size = len(msgspec.msgpack.encode(item))
    if isinstance(item, Service):
        size += _wanted_tasks(item) * len(msgspec.msgpack.encode(item.spec.task_template))
    text = msgspec.json.encode(item)
    return size * _COPIES + sum(map(text.count, (b",", b"{", b"["))) * _MEMBER_BYTES


def check_quota(tx: Transaction, before: ClusterState, token: DeployToken, sizes: Sizes) -> None:
    """Check that a transaction does not let a token's stacks grow beyond the limits.

    Changes that make them smaller than in the state `before` are always allowed.

    Raises:
        PermissionDenied: they do; the message names the limit.
    """
    if all(isinstance(change, Deleted) for change in tx.changes):
        return
    now = _taken(tx.state, token, sizes)
    most = (MOST_OBJECTS, MOST_MIB, MOST_TASKS, MOST_SOURCES, MOST_VOLUMES)
    if all(count <= limit for count, limit in zip(now, most, strict=True)):
        return
    names = (
        *("objects", "MiB of the managers' memory", "tasks"),
        *("allowed sources of ports", "volumes"),
    )
    for what, count, former, limit in zip(
        names, now, _taken(before, token, sizes), most, strict=True
    ):
        if count > limit and count > former:
            raise PermissionDenied(
                f"deploy token {token.name} may have {limit} {what}, and its stacks would have"
                f" {count}: remove what is not needed, or let an administrator deploy it"
            )


def _taken(state: ClusterState, token: DeployToken, sizes: Sizes) -> tuple[int, ...]:
    """Return how many objects, MiB, tasks, allowed sources and volumes a token's stacks have."""
    own = [item for stack, item in _items_of_stacks(state) if token.covers(stack)]
    services = [item for item in own if isinstance(item, Service)]
    tasks, sources = sum(map(_wanted_tasks, services)), sum(map(_sources, services))
    size = sum(map(sizes.of, own))
    return len(own), -(-size >> 20), tasks, sources, _volumes(state, token, services)


def _volumes(state: ClusterState, token: DeployToken, services: Iterable[Service]) -> int:
    """Count the names of volumes; one with a template may differ for each task.

    The name says whose a volume is: another token could have given it any label.
    """
    on_nodes = {volume.name for node in state.nodes for volume in node.volumes or ()}
    others = OtherStacks(state, token)
    names = {one for one in on_nodes if token.covers_name(one) and not others.owner_of_name(one)}
    planned = 0
    for service in services:
        mounts = mounts_of(service.spec.task_template)
        sources = {one.source for one in mounts if one.type == "volume" and one.source}
        templates = {source for source in sources if "{{" in source}
        names |= sources - templates
        planned += len(templates) * max(1, _wanted_tasks(service))
    return len(names) + planned


def _items_of_stacks(state: ClusterState) -> Iterator[tuple[str, StoredObject]]:
    """Yield the objects that users create in stacks, with the stack's name."""
    for item in (*state.services, *state.networks, *state.secrets, *state.configs):
        yield stack_of(item.spec.labels), item
    for stack in state.stacks:
        yield stack.name, stack
    for revision in state.revisions:
        yield revision.stack, revision


def _sources(service: Service) -> int:
    lists = {(port.allow, port.allow_at) for port in port_settings_of(service.spec.labels)}
    return sum(len(allow) for allow, _ in lists)  # ports with the same list share its rules


def _wanted_tasks(service: Service) -> int:
    spec = service.spec
    if spec.is_global:
        return 0  # one task per node is not counted
    return max(spec.total_completions if spec.is_job else spec.replicas, tasks_of_run(spec))
