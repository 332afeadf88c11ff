"""Writes the audit log: adds an entry to the transaction whose changes it describes.

So a user's change is logged if and only if it is committed. An entry is derived from the changes,
not from the request. `cluster.api` calls `record`; `cluster.model.audit` defines the entries.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from msgspec.structs import replace

from cluster.model.audit import (
    ENTERING,
    MAX_CHANGES,
    MAX_ENTRIES,
    MAX_ENTRIES_OF_PREVIEWS,
    MAX_ENTRIES_OF_TOKEN,
    MAX_REFUSALS_OF_TOKEN,
    AuditedChange,
    AuditEntry,
    Author,
    Deed,
)
from cluster.model.cluster import Cluster
from cluster.model.ids import AuditId, NodeId, TokenId, id_from_int
from cluster.model.log_retention import LogRetention
from cluster.model.meta import Meta
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service
from cluster.model.services.timetable import Run, Timetable
from cluster.model.stack import Stack, StackRevision, stack_of
from cluster.model.tasks.task import Task
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, DurationNs, Timestamp
from cluster.store.change import Change, Created, Deleted, Updated
from cluster.store.previews import is_preview
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

REFUSAL_PAUSE_NS: Final[DurationNs] = 60 * SECOND_NS
"""Minimum interval between two recorded refusals of a token; the leader logs the others."""

READ_PAUSE_NS: Final[DurationNs] = 3600 * SECOND_NS
"""Minimum interval between two equal entries about a read, as some clients poll every minute."""

_DEEDS: Final[dict[type, Deed]] = {Created: "created", Updated: "updated", Deleted: "removed"}
_DROP_BATCH: Final = 64
_IDS_PER_REVISION: Final = 1 << 16
_MAX_TEXT_LENGTH: Final = 200


def record(tx: Transaction, before: ClusterState, author: Author, action: str) -> None:
    """Add an entry about a transaction, if a user has requested any of its changes.

    `before` is the state before it, and `action` the request, such as "service update".
    """
    audited = [(change, entry) for change in tx.changes for entry in _changes_of(change, before)]
    revisions = [
        change.item
        for change in tx.changes
        if isinstance(change, Created) and isinstance(change.item, StackRevision)
    ]
    if not audited and not revisions:
        return
    newest = max(revisions, key=lambda revision: revision.number, default=None)
    stacks = {_stack_of(change) for change, _ in audited}
    if newest:
        stack = newest.stack
    elif len(stacks) == 1:
        stack = stacks.pop()
    else:
        stack = ""
    changes = [entry for _, entry in audited]
    _add(tx, author, action, changes, stack, revision=newest.number if newest else 0)


def record_volume(
    tx: Transaction, author: Author, action: str, name: str, *, deed: Deed, node: Node | None
) -> None:
    """Add an entry about a user's request for the data of a volume, which is not in the store."""
    note = "" if node is None else f"on {node.shown_name}"
    change = AuditedChange(deed=deed, kind="volume", name=printable(name), note=printable(note))
    _add(tx, author, action, [change])


def record_paths(tx: Transaction, author: Author, action: str, stack: str) -> None:
    """Add an entry about a user who has changed the records of a stack's paths."""
    change = AuditedChange(deed="updated", kind="paths of stack", name=stack)
    _add(tx, author, action, [change], stack)


def record_removed_images(
    tx: Transaction, author: Author, action: str, names: Sequence[str]
) -> None:
    """Add an entry about a user who has removed pushed images, which are not in the store."""
    changes = [AuditedChange(deed="removed", kind="image", name=printable(name)) for name in names]
    _add(tx, author, action, changes)


def record_container(
    tx: Transaction, author: Author, action: str, stack: str, change: AuditedChange
) -> None:
    """Add an entry about a user who enters or changes a task's container, or has pushed an image.

    Equal entries about entering are recorded once an hour, as some tools run a command every few
    seconds. Actions that change something are always recorded.
    """
    if may_record_container(tx.state, author, action, change, tx.now):
        _add(tx, author, action, [_cut_change(change)], stack)


def may_record_container(
    state: ClusterState, author: Author, action: str, change: AuditedChange, now: Timestamp
) -> bool:
    """Return whether to record an action: not if it only enters and has an equal recent entry."""
    return action not in ENTERING or _has_no_recent_equal(
        state, author, action, (_cut_change(change),), now
    )


def _cut_change(change: AuditedChange) -> AuditedChange:
    return replace(change, name=printable(change.name), note=printable(change.note))


def record_read(tx: Transaction, author: Author, action: str) -> None:
    """Add an entry about a user who has read a key or token, unless a recent one exists."""
    if may_record_read(tx.state, author, action, tx.now):
        _add(tx, author, action)


def may_record_read(state: ClusterState, author: Author, action: str, now: Timestamp) -> bool:
    """Return whether `author` has no recent entry with this action."""
    return _has_no_recent_equal(state, author, action, (), now)


def _has_no_recent_equal(
    state: ClusterState,
    author: Author,
    action: str,
    changes: tuple[AuditedChange, ...],
    now: Timestamp,
) -> bool:
    for entry in reversed(list(state.audit)):
        if not 0 <= now - entry.meta.created_at < READ_PAUSE_NS:
            return True
        if (entry.action, entry.author, entry.changes) == (action, author, changes):
            return False
    return True


def record_old_certificate(tx: Transaction, node: Node) -> None:
    """Add an entry about a node that has renewed its certificate with an outdated one."""
    name = printable(node.shown_name)
    why = "by a certificate that is not its newest: somebody may have a copy"
    change = AuditedChange(deed="rotated", kind="node certificate of", name=name, note=why)
    _add(tx, Author(name=f"node {name}", node_id=node.id), "certificate renew", [change])


def record_readmission(tx: Transaction, author: Author, action: str, node_id: NodeId) -> None:
    """Add an entry about a user who has replaced the expired certificate of a node."""
    node = tx.state.node(node_id)
    name = printable(node.shown_name if node else node_id)
    _add(tx, author, action, [AuditedChange(deed="rotated", kind="node certificate of", name=name)])


def record_refusal(tx: Transaction, author: Author, action: str, reason: str) -> None:
    """Add an entry about a rejected request of a deploy token, unless a recent one exists."""
    if may_record_refusal(tx.state, author.token_id, tx.now):
        _add(tx, author, printable(action), refusal=printable(reason))


def may_record_refusal(state: ClusterState, token_id: TokenId, now: Timestamp) -> bool:
    """Return whether a deploy token has no recent entry about a rejected request."""
    recorded = state.audit.ids("refused", token_id)
    last = state.audit.get(recorded[-1]) if recorded else None
    return last is None or not 0 <= now - last.meta.created_at < REFUSAL_PAUSE_NS


def _add(
    tx: Transaction,
    author: Author,
    action: str,
    changes: Sequence[AuditedChange] = (),
    stack: str = "",
    *,
    revision: int = 0,
    refusal: str = "",
) -> None:
    """Create an audit entry, and delete the oldest entries beyond the limits.

    The entry's ID is derived from the store revision, so that IDs sort by age.
    """
    at = tx.revision * _IDS_PER_REVISION
    while id_from_int(at) in tx.state.audit:
        at += 1
    node = tx.state.node(author.node_id)
    entry = AuditEntry(
        id=AuditId(id_from_int(at)),
        meta=Meta(),
        author=author,
        node=node.hostname if node else "",
        action=action,
        stack=stack,
        revision=revision,
        changes=tuple(changes[:MAX_CHANGES]),
        left_out=max(0, len(changes) - MAX_CHANGES),
        refusal=refusal,
        is_of_preview=is_preview(tx.state, stack),
    )
    tx.create(entry)
    _drop_oldest(tx, author.token_id)


def _drop_oldest(tx: Transaction, token_id: TokenId) -> None:
    """Remove the oldest entries beyond the limits for one token and for all.

    Entries about previews are counted apart, so that they push out no others.
    """
    audit = tx.state.audit
    too_many: list[str] = []
    if token_id:
        for index, kept in (("token", MAX_ENTRIES_OF_TOKEN), ("refused", MAX_REFUSALS_OF_TOKEN)):
            if audit.count(index, token_id) > kept:
                entries = audit.find(index, token_id)
                too_many += [one.id for one in entries if one.is_of_preview][:-kept]
                too_many += [one.id for one in entries if not one.is_of_preview][:-kept]
    of_previews = audit.count("preview", "")
    if of_previews >= MAX_ENTRIES_OF_PREVIEWS + _DROP_BATCH:
        too_many += audit.ids("preview", "")[:-MAX_ENTRIES_OF_PREVIEWS]
    if len(audit) - of_previews >= MAX_ENTRIES + _DROP_BATCH:
        too_many += [entry.id for entry in audit if not entry.is_of_preview][:-MAX_ENTRIES]
    for entry_id in dict.fromkeys(too_many):
        entry = audit.get(entry_id)
        assert entry is not None, "it was listed"
        tx.delete(entry)


def _stack_of(change: Change) -> str:
    item = change.item
    if isinstance(item, Service | Network | Secret | Config):
        return stack_of(item.spec.labels)
    if isinstance(item, Task):
        return stack_of(item.service_labels)
    return item.name if isinstance(item, Stack) else ""


def _changes_of(change: Change, before: ClusterState) -> Iterator[AuditedChange]:
    """Yield the part of a change that a user has requested; nothing for changes by the cluster."""
    item = change.item
    deed = _DEEDS[type(change)]
    former: Any = before.table_of(item).get(item.id)
    match item:
        case Service(timetable=Timetable(last_started=Run(is_manual=True) as run)) if (
            former is not None and former.job_iteration != item.job_iteration
        ):
            name = printable(item.spec.name)
            note = f"run {run.number}"
            yield AuditedChange(deed="updated", kind="service", name=name, note=note)
        case Service() | Network() | Secret() | Config() | Node() if (
            deed == "updated" and item.spec == former.spec
        ):
            return
        case Service():
            yield _of_service(deed, item, former)
        case Network() | Secret() | Config():
            kind = type(item).__name__.lower()
            yield AuditedChange(deed=deed, kind=kind, name=printable(item.spec.name))
        case Task() if item.one_off and former is None:
            yield AuditedChange(deed=deed, kind="task", name=printable(item.name))
        case Task() if item.is_restarted and not (former and former.is_restarted):
            yield AuditedChange(deed="updated", kind="task", name=printable(item.name))
        case Node():
            yield _of_node(deed, item, former)
        case Cluster():
            yield from _of_cluster(deed, item, former)
        case Stack():
            yield from _of_stack(deed, item, former)
        case DeployToken():
            yield _of_token(deed, item, former)


def _of_token(deed: Deed, token: DeployToken, former: DeployToken | None) -> AuditedChange:
    if deed == "removed":
        return AuditedChange(deed=deed, kind="token", name=token.name)
    if token.is_personal:
        note = "personal, read-only" if token.is_read_only else "personal, full access"
    else:
        note = f"for {', '.join(token.stacks)}" if token.stacks else "read-only"
    if former is not None and token.grants != former.grants:
        added = ", ".join(word for word in token.grants if word not in former.grants)
        removed = ", ".join(word for word in former.grants if word not in token.grants)
        note = f"granted {added}" if added else f"revoked {removed}"
    elif deed == "updated":
        deed = "rotated"
    return AuditedChange(deed=deed, kind="token", name=token.name, note=printable(note))


def _of_stack(deed: Deed, stack: Stack, former: Stack | None) -> Iterator[AuditedChange]:
    lease = stack.lease
    was_broken = former and former.lease and former.lease.broken_by
    if deed == "updated" and lease is not None and lease.broken_by and not was_broken:
        note = printable(f"of {lease.holder}")
        yield AuditedChange(deed="removed", kind="lease", name=stack.name, note=note)
    is_live = stack.preview is not None and not stack.preview.has_ended
    was_live = former is not None and former.preview is not None and not former.preview.has_ended
    if is_live != was_live:
        done: Deed = "created" if is_live else "removed"
        yield AuditedChange(deed=done, kind="preview", name=stack.name)


def _of_service(deed: Deed, service: Service, former: Service | None) -> AuditedChange:
    spec = service.spec
    notes = []
    image = _image(service)
    if deed != "removed" and (former is None or _image(former) != image):
        notes.append(image)
    before = former.spec if former is not None else None
    if deed == "updated" and before is not None and spec.replicas != before.replicas:
        notes.append(f"{before.replicas} to {spec.replicas} replicas")
        if replace(before, mode=spec.mode) == spec:
            deed = "scaled"
    return AuditedChange(
        deed=deed, kind="service", name=printable(spec.name), note=printable("; ".join(notes))
    )


def _image(service: Service) -> str:
    return service.spec.image.partition("@")[0]


def _of_node(deed: Deed, node: Node, former: Node | None) -> AuditedChange:
    notes = []
    spec = node.spec
    before = former.spec if former is not None else None
    if deed != "removed" and (before is None or before.role != spec.role):
        notes.append(f"role {spec.role}")
    if deed == "updated" and before is not None:
        if before.availability != spec.availability:
            notes.append(f"availability {spec.availability}")
        if before.labels != spec.labels:
            notes.append("labels")
    return AuditedChange(
        deed=deed, kind="node", name=printable(node.shown_name), note="; ".join(notes)
    )


def _of_cluster(deed: Deed, cluster: Cluster, former: Cluster | None) -> Iterator[AuditedChange]:
    if former is None or deed != "updated":
        yield AuditedChange(deed=deed, kind="cluster", name=printable(cluster.spec.name))
        return
    if cluster.spec != former.spec:
        yield AuditedChange(deed="updated", kind="cluster", name=printable(cluster.spec.name))
    # Records of saved snapshots are no change by a user, so they are not compared.
    offsite, former_offsite = (
        one and replace(one, saved={}) for one in (cluster.offsite, former.offsite)
    )
    if offsite != former_offsite:
        note = printable(offsite.destination.url) if offsite else ""
        deed = "updated" if offsite else "removed"
        yield AuditedChange(deed=deed, kind="cluster", name="destination", note=note)
    for name in sorted(cluster.receivers.keys() ^ former.receivers.keys()):
        deed = "created" if name in cluster.receivers else "removed"
        yield AuditedChange(deed=deed, kind="cluster", name="alert receiver", note=printable(name))
    yield from _of_kept_logs(cluster.log_retention, former.log_retention)
    for name, is_new in (
        ("worker join token", cluster.worker_token != former.worker_token),
        ("manager join token", cluster.manager_token != former.manager_token),
        ("unlock key", cluster.unlock_key != former.unlock_key),
        ("root certificate", cluster.signing_root.cert_pem != former.signing_root.cert_pem),
    ):
        if is_new:
            yield AuditedChange(deed="rotated", kind="cluster", name=name)


def _of_kept_logs(retention: LogRetention, former: LogRetention) -> Iterator[AuditedChange]:
    if replace(retention, deleted=former.deleted) != former:
        yield AuditedChange(deed="updated", kind="cluster", name="limits of kept logs")
    for stack, deleted_at in retention.deleted.items():
        if deleted_at != former.deleted.get(stack):
            yield AuditedChange(deed="removed", kind="logs of stack", name=stack)


def printable(text: str, length: int = _MAX_TEXT_LENGTH) -> str:
    """Return text from a user, shortened and without characters that are not printable."""
    return "".join(c if c.isprintable() else "?" for c in text[:length])
