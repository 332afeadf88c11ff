"""Archives removed stacks for a day, so that a rollback can restore them.

When the last service of a stack is removed, its revisions move to an archived name that no stack
can have. The newest revision also stores the stack's secrets and configs, as the client removes
these next. They are stored among its registry logins (`_FILE`). A new stack with the same name
deletes the archive, unless it continues with the removed stack's data (`continue_archive`).

The name itself is reserved for longer: the stack's volumes are still on the nodes, and a deploy
token for a stack with a similar name must not get them (`token_scope`).

`stack_revisions` calls this module when a stack loses its last service. The reconciler
`RemovedStacks` deletes old archives.
"""

import base64
import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from cluster.commands.files import (
    File,
    FileKind,
    base_of,
    digest_of,
    files_of_kind,
    ids_of_files,
    kind_of,
    with_references,
)
from cluster.model.ids import NewId, StackId, id_from_int
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.stack import (
    ARCHIVE_RETENTION_NS,
    ServiceLogin,
    Stack,
    StackRevision,
    archived_name,
    is_archived,
    stack_of,
)
from cluster.model.units import Timestamp, after
from cluster.store.backup_pins import pins_in
from cluster.store.change import NOTHING, Change, ChangePlan, Deleted
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.content_digest import versioned_name
from stack.engine_api.well_known import CONTENT_LABEL, VERSION_LABEL

_ID_BYTES: Final = 16  # of the hash of a name, from which the reserving object gets its ID

KEPT_STACKS: Final = 100
KEPT_BYTES: Final = 32 << 20
"""Limits the size of all archives, with secrets and configs. The newest archive always stays."""

KEPT_NAMES: Final = 1000

_FILE: Final = ":file"
"""Service name of a registry login that holds a secret or config instead. Logins are encrypted
wherever they are stored, and never shown."""

_LARGEST: Final = 16 << 20  # in Base64; room for the project files of the last revision
_file_decoder = msgspec.msgpack.Decoder(Secret | Config)


def archive_stack(tx: Transaction, name: str) -> None:
    """Archive the revisions of a stack without services, with its secrets and configs."""
    delete_archive(tx, name)
    revisions = tx.state.revisions_of(name)
    for revision in revisions:
        kept = (
            tuple(_files_as_logins(tx.state, name, revisions)) if revision is revisions[-1] else ()
        )
        # without references, secrets and configs can be removed
        hidden = replace(revision, stack=archived_name(name), secrets=(), configs=())
        tx.update(replace(hidden, logins=(*revision.logins, *kept)))


def restore_archive(tx: Transaction, name: str) -> None:
    """Restore the revisions, secrets and configs of an archived stack.

    Raises:
        AlreadyExists: the name of a secret or config is taken.
    """
    revisions = tx.state.revisions_of(archived_name(name))
    for item in _archived_files(revisions):
        if item.id not in tx.state.table_of(item):
            tx.create(item)
    for revision in revisions:
        tx.update(_unarchived(revision, name))


def continue_archive(tx: Transaction, name: str) -> None:
    """Give a new stack the archived revisions, if it began with a backup of the last one's data.

    A rollback with data can then return to them. The new stack may have made their secrets and
    configs again. If one has another content now, the archived one comes back as an old version.
    """
    revisions = tx.state.revisions_of(archived_name(name))
    if not revisions:
        return
    last = revisions[-1]
    since_removal = (pin for pin in pins_in(tx.state) if pin.made_at >= last.meta.updated_at)
    if not any(pin.is_of_resting_data and pin.revision_id == last.id for pin in since_removal):
        return
    stack = tx.state.stack_by_name(name)
    if stack is None or tx.state.revisions_of(name):
        return
    present: dict[str, File] = {
        item.id: _brought_back(tx, item) for item in _archived_files(revisions)
    }

    def refer(_: FileKind, file_id: str, file_name: str) -> tuple[str, str]:
        item = present.get(file_id)
        return (file_id, file_name) if item is None else (item.id, item.spec.name)

    for revision in revisions:
        specs = tuple(with_references(spec, refer) for spec in revision.services)
        tx.update(_unarchived(replace(revision, services=specs), name))
    tx.update(replace(stack, revision=last.number))


def delete_archive(tx: Transaction, name: str) -> None:
    """Delete the archived revisions of a stack whose name is in use again."""
    for revision in tx.state.revisions_of(archived_name(name)):
        tx.delete(revision)


def reserve_name(tx: Transaction, name: str) -> None:
    """Reserve the name of a removed stack, as its volumes may still exist."""
    if tx.state.stack_by_name(archived_name(name)) is None:
        number = int.from_bytes(hashlib.sha256(name.encode()).digest()[:_ID_BYTES])
        tx.create(Stack(id=StackId(id_from_int(number)), meta=Meta(), name=archived_name(name)))


class RemovedStacks:
    """Deletes old archives of removed stacks; one key."""

    name = "removed stacks"
    writes = frozenset[str]()

    def keys_of(self, change: Change, state: ClusterState) -> Iterable[str]:  # noqa: ARG002
        """Return the one key when a stack was archived."""
        match change.item:
            case StackRevision(stack=name) | Stack(name=name):
                return () if isinstance(change, Deleted) or not is_archived(name) else (self.name,)
            case _:
                return ()

    def all_keys(self, state: ClusterState) -> Iterable[str]:  # noqa: ARG002
        """Return the one key."""
        return (self.name,)

    def reconcile(self, state: ClusterState, key: str, now: Timestamp, new_id: NewId) -> ChangePlan:  # noqa: ARG002
        """Delete archives after a day, and the oldest ones beyond the limits."""
        reservations = [one for one in state.stacks if is_archived(one.name)]
        reservations.sort(key=lambda one: -one.meta.created_at)
        archives = (state.revisions_of(stack.name) for stack in reservations)
        removed = [revisions for revisions in archives if revisions]
        removed.sort(key=lambda one: -one[-1].meta.updated_at)
        surplus: list[Stack | StackRevision] = list(reservations[KEPT_NAMES:])
        wake_at: Timestamp | None = None
        size = 0
        for number, revisions in enumerate(removed):
            due = after(revisions[-1].meta.updated_at, ARCHIVE_RETENTION_NS)
            size += sum(len(msgspec.msgpack.encode(one)) for one in revisions)
            is_too_large = number > 0 and size > KEPT_BYTES  # the newest may have any size
            if due <= now or number >= KEPT_STACKS or is_too_large:
                surplus += revisions
            else:
                wake_at = due  # the last one is the oldest
        return ChangePlan(delete=tuple(surplus), wake_at=wake_at) if surplus or wake_at else NOTHING


def _archived_files(revisions: Iterable[StackRevision]) -> list[File]:
    logins = (login for revision in revisions for login in revision.logins)
    encoded = (login.auth.encoded for login in logins if login.service == _FILE)
    return [_file_decoder.decode(base64.b64decode(text)) for text in encoded]


def _unarchived(revision: StackRevision, name: str) -> StackRevision:
    return replace(
        revision,
        stack=name,
        secrets=tuple(sorted(ids_of_files("secret", *revision.services))),
        configs=tuple(sorted(ids_of_files("config", *revision.services))),
        logins=tuple(one for one in revision.logins if one.service != _FILE),
    )


def _brought_back(tx: Transaction, item: File) -> File:
    """Return an archived secret or config as the stack has it now; create it if necessary.

    If others have taken both of its names, it stays missing, and a rollback to it is refused.
    """
    spec = item.spec
    table = files_of_kind(tx.state, kind_of(spec))
    if item.id in table:
        return item
    stack = stack_of(spec.labels)
    digest = digest_of(spec)
    labels = {**(spec.labels or {}), CONTENT_LABEL: digest, VERSION_LABEL: base_of(spec)}
    as_version = replace(spec, name=versioned_name(base_of(spec), digest, stack), labels=labels)
    for wanted in (spec, as_version):
        namesakes: list[File] = table.find("name", wanted.name.lower())
        if not namesakes:
            made = replace(item, spec=wanted)
            tx.create(made)
            return made
        if stack_of(namesakes[0].spec.labels) == stack and digest_of(namesakes[0].spec) == digest:
            return namesakes[0]
    return item


def _files_as_logins(
    state: ClusterState, name: str, revisions: Sequence[StackRevision]
) -> Iterator[ServiceLogin]:
    """Yield the stack's own secrets and configs that its revisions use, up to `_LARGEST` bytes.

    Each is encoded as a registry login of the service `_FILE`. Those of newer revisions come first.
    """
    found: dict[str, File] = {}
    for revision in reversed(revisions):
        used = (*map(state.secret, revision.secrets), *map(state.config, revision.configs))
        found |= {one.id: one for one in used if one and stack_of(one.spec.labels) == name}
    size = 0
    for item in found.values():
        encoded = base64.b64encode(msgspec.msgpack.encode(item)).decode()
        size += len(encoded)
        if size <= _LARGEST:
            yield ServiceLogin(service=_FILE, auth=RegistryAuth(encoded=encoded))
