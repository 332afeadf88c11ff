"""Creates, updates and removes secrets and configs; the code calls both of them files.

Docker's client deploys a stack by updating each file by name. Docker Swarm rejects new content
there. Here the update rotates the file:

1. The old object gets a name with a part of its digest.
2. A new object with its own ID gets the name and the new content.
3. Services that use the old object refer to the new one, in the same transaction.

Old versions stay while a kept revision of the stack or the previous spec of a service needs them.
`service_validation` checks the references that services have to files.
"""

from typing import Final

from msgspec.structs import replace

from cluster.commands.files import (
    File,
    FileKind,
    FileSpec,
    base_of,
    digest_of,
    files_of_kind,
    ids_of_files,
    kind_of,
    with_references,
)
from cluster.commands.lookup import find_file
from cluster.commands.services import with_next_spec
from cluster.errors import InvalidArgument, OutOfSequence
from cluster.model.ids import ConfigId, NewId, SecretId
from cluster.model.meta import Meta
from cluster.model.services.secrets_configs import Config, Secret, SecretSpec
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.rules.problem import refuse
from cluster.rules.secrets_configs import secret_or_config_problems
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.content_digest import versioned_name
from stack.engine_api.docker_phrases import IN_USE, ONLY_LABELS
from stack.engine_api.well_known import CONTENT_LABEL, VERSION_LABEL

_OWN_LABELS: Final = (CONTENT_LABEL, VERSION_LABEL)


def create_file(tx: Transaction, spec: FileSpec, file_id: str) -> None:
    """Create a secret or config.

    Raises:
        InvalidArgument: an invalid name or template, or data that is empty or too long.
        AlreadyExists: the name is taken.
        Unimplemented: a secret of an external driver.
    """
    refuse(secret_or_config_problems(spec))
    if isinstance(spec, SecretSpec):
        tx.create(Secret(id=SecretId(file_id), meta=Meta(), spec=spec))
    else:
        tx.create(Config(id=ConfigId(file_id), meta=Meta(), spec=spec))


def remove_file(tx: Transaction, kind: FileKind, text: str) -> None:
    """Remove a secret or config.

    Raises:
        NotFound: it does not exist.
        InvalidArgument: a service or a kept revision of a stack uses it.
    """
    file = find_file(tx.state, kind, text)
    lead = f"{kind} '{file.spec.name}' is {IN_USE} by"
    if users := tx.state.services.find(kind, file.id):
        noun = "service" if len(users) == 1 else "services"
        names = ", ".join(service.spec.name for service in users)
        raise InvalidArgument.conflict("service", lead, f"the following {noun}: {names}")
    if revisions := tx.state.revisions.find(kind, file.id):
        one = revisions[-1]
        raise InvalidArgument.conflict(
            "stack",
            f"{lead} revision {one.number} of",
            f"stack {one.stack}, which a rollback can return to; it is removed with the stack or "
            "when newer revisions take its place",
        )
    tx.delete(file)


def update_file(tx: Transaction, text: str, version: int, spec: FileSpec, new_id: NewId) -> None:
    """Update the labels of a secret or config, or the content of one that belongs to a stack.

    Raises:
        NotFound: it does not exist.
        InvalidArgument: another name, new content outside stacks or for an old version, or content
            that is too long.
        OutOfSequence: it has changed since `version`.
        AlreadyExists: the name for the old version is taken.
    """
    file = find_file(tx.state, kind_of(spec), text)
    old = file.spec
    if spec.name != old.name:
        raise InvalidArgument(ONLY_LABELS)
    # The same data with another templating driver counts as new content.
    is_other_template = spec.templating not in {None, old.templating}
    if spec.data and (spec.data != old.data or is_other_template):
        _rotate(tx, file, _new_version(file, spec, version), new_id)
        return
    labels = spec.labels
    if stack_of(labels):  # Docker's client does not know the labels of versions
        own = {n: value for n, value in (old.labels or {}).items() if n in _OWN_LABELS}
        labels = {**own, **(labels or {})}
    tx.update(replace(file, spec=replace(old, labels=labels)), expected_version=version)


def _new_version(file: File, spec: FileSpec, version: int) -> FileSpec:
    """Check that an update may change the content, and return the spec of the new version."""
    stack = stack_of(file.spec.labels)
    base = base_of(file.spec)
    if not stack or stack_of(spec.labels) != stack:
        raise InvalidArgument(ONLY_LABELS)
    if base != file.spec.name:
        raise InvalidArgument(
            f"{ONLY_LABELS}: {file.spec.name} is a version of {base}; update that"
        )
    if file.meta.version != version:
        raise OutOfSequence
    labels = {n: value for n, value in (spec.labels or {}).items() if n != VERSION_LABEL}
    spec = replace(spec, labels=labels)
    return replace(spec, labels={**labels, CONTENT_LABEL: digest_of(spec)})


def _rotate(tx: Transaction, before: File, wanted: FileSpec, new_id: NewId) -> None:
    """Give a file's name to new content, switch its services over, and delete unused versions.

    If an older version has the wanted content, that object gets the name back.
    """
    kind = kind_of(wanted)
    content = (wanted.data, wanted.templating)
    same = [v for v in _versions(tx.state, before) if (v.spec.data, v.spec.templating) == content]
    _rename_by_digest(tx, before)
    if same:
        tx.update(replace(same[0], spec=wanted))
    else:
        create_file(tx, wanted, new_id())
    [target] = files_of_kind(tx.state, kind).find("name", wanted.name.lower())
    _update_services(tx, kind, before.id, target)
    needed = ids_of_files(kind, *(service.previous_spec for service in tx.state.services))
    for one in _versions(tx.state, target):
        is_used = tx.state.services.count(kind, one.id) or tx.state.revisions.count(kind, one.id)
        if one.id not in needed and one.id != target.id and not is_used:
            tx.delete(one)


def _versions(state: ClusterState, file: File) -> list[File]:
    """Return all versions of a secret or config, `file` included."""
    stack = stack_of(file.spec.labels)
    name = base_of(file.spec)
    return [
        one
        for one in files_of_kind(state, kind_of(file.spec))
        if stack_of(one.spec.labels) == stack and base_of(one.spec) == name
    ]


def _rename_by_digest(tx: Transaction, file: File) -> None:
    """Rename the old version by its digest."""
    base = file.spec.name
    digest = digest_of(file.spec)
    labels = {**(file.spec.labels or {}), CONTENT_LABEL: digest, VERSION_LABEL: base}
    spec = replace(file.spec, name=versioned_name(base, digest), labels=labels)
    tx.update(replace(file, spec=spec))


def _update_services(tx: Transaction, kind: FileKind, before_id: str, target: File) -> None:
    """Make services refer to the new version.

    Services of the stack switch from any version, other services from the last one only.
    """
    stack = stack_of(target.spec.labels)
    services = tx.state.services
    versions = {str(one.id) for one in _versions(tx.state, target)}
    for user in sorted({user for one in versions for user in services.ids(kind, one)}):
        service = services.get(user)
        assert service is not None
        is_own = stack_of(service.spec.labels) == stack
        replaced = (versions if is_own else {before_id}) - {target.id}
        spec = _referring(service.spec, kind, replaced, target)
        if spec != service.spec:
            tx.update(with_next_spec(tx, service, spec))


def _referring(spec: ServiceSpec, kind: FileKind, replaced: set[str], target: File) -> ServiceSpec:
    """Return a spec that refers to `target` instead of the files with the IDs `replaced`."""

    def change(of_kind: FileKind, file_id: str, name: str) -> tuple[str, str]:
        is_old = of_kind == kind and file_id in replaced
        return (target.id, target.spec.name) if is_old else (file_id, name)

    return with_references(spec, change)
