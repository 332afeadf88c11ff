"""Records a revision of a stack after each deployment, so that it can be rolled back.

`stacks` deploys, and `rollbacks` rolls back. `removed_stacks` keeps the revisions of removed stacks
for a day.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from cluster.commands.files import FILE_KINDS, File, files_of_kind, ids_of_files
from cluster.commands.removed_stacks import (
    archive_stack,
    continue_archive,
    delete_archive,
    reserve_name,
)
from cluster.errors import InvalidArgument
from cluster.model.ids import ConfigId, NewId, RevisionId, SecretId, StackId
from cluster.model.meta import Meta
from cluster.model.services.service import Service
from cluster.model.stack import (
    KEPT_REVISIONS,
    ServiceLogin,
    Stack,
    StackRevision,
    archived_name,
    stack_of,
)
from cluster.store.backup_pins import pins_in
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.deployment_inputs import DeploymentInputs
from stack.engine_api.project_files import ARCHIVE_LABEL, MOST_BYTES
from stack.engine_api.well_known import CONTENT_LABEL

KEPT_FILE_BYTES: Final = 2 * MOST_BYTES
"""Limits the project files in all revisions of a stack. Managers keep them in memory, and more
would fill the quota of a deploy token, which could then never deploy again."""

_LONGEST_NAME: Final = 63  # the limit for services, whose names begin with it
_NAME: Final = re.compile(rf"[a-zA-Z0-9][a-zA-Z0-9_.-]{{0,{_LONGEST_NAME - 1}}}")


def record_revision(
    tx: Transaction,
    name: str,
    new_id: NewId,
    *,
    message: str,
    author: str,
    inputs: DeploymentInputs | None = None,
) -> int:
    """Record the stack's present state as a new revision, unless it equals the newest one.

    In that case only the registry logins and the `inputs` of the newest revision are updated.
    Without `inputs`, those of the newest revision go on, whoever has changed the stack.

    Revisions beyond `KEPT_REVISIONS` or `KEPT_FILE_BYTES` are deleted, together with the old
    versions of secrets and configs that only they needed. A revision with backups stays beyond
    `KEPT_REVISIONS`, so that retries of a deployment cannot push out the revision from before the
    first attempt.

    Returns:
        The number of the newest revision.
    """
    stack_object(tx, name, new_id)
    continue_archive(tx, name)
    delete_archive(tx, name)
    stack = stack_object(tx, name, new_id)
    revision = _revision_of_present_state(tx.state, name, stack.revision + 1, RevisionId(new_id()))
    revisions = tx.state.revisions_of(name)
    if inputs is None:
        inputs = inputs_of(tx.state, name)
        if inputs is not None and not _images(revision) <= _images(revisions[-1]):
            inputs = replace(inputs, commit=None)  # another client has set an image
    if revisions and revisions[-1].is_same_as(revision):
        tx.update(replace(revisions[-1], logins=revision.logins, inputs=inputs))
        return stack.revision
    tx.create(replace(revision, message=message, author=author, inputs=inputs))
    tx.update(replace(stack, revision=revision.number))
    first_kept = max(0, len(revisions) + 1 - KEPT_REVISIONS)
    first_that_fits = 0
    known_secrets = {secret_id for old in revisions for secret_id in old.secrets}
    if not known_secrets.issuperset(revision.secrets):  # only a new secret can add project files
        first_that_fits = _first_that_fits(tx.state, stack, [*revisions, revision])
    with_backups = {pin.revision_id for pin in pins_in(tx.state)}
    for index, old in enumerate(revisions):
        if index < first_that_fits or (index < first_kept and old.id not in with_backups):
            tx.delete(old)
    for item in _unused_versions(tx.state, name):
        tx.delete(item)
    return revision.number


def inputs_of(state: ClusterState, name: str) -> DeploymentInputs | None:
    """Return the inputs of a stack's newest revision, None if it has none."""
    revisions = state.revisions_of(name)
    return revisions[-1].inputs if revisions else None


def _images(revision: StackRevision) -> set[str]:
    return {spec.image for spec in revision.services}


def _first_that_fits(state: ClusterState, stack: Stack, revisions: Sequence[StackRevision]) -> int:
    """Return the index of the oldest revision that `KEPT_FILE_BYTES` leaves room for.

    The previous revision always stays, and so does the one that a rollout may return to.
    """
    needed = stack.revision
    if stack.rollout is not None and stack.rollout.is_pending:
        needed = min(needed, stack.rollout.former)
    sizes: dict[SecretId, int] = {}
    for index, revision in reversed(list(enumerate(revisions))):
        for secret in filter(None, map(state.secret, revision.secrets)):
            if ARCHIVE_LABEL in (secret.spec.labels or ()):
                sizes[secret.id] = len(secret.spec.data)
        if revision.number < needed and sum(sizes.values()) > KEPT_FILE_BYTES:
            return index + 1
    return 0


def has_drifted(state: ClusterState, name: str) -> bool:
    """Whether a stack differs from its newest revision.

    Another client has changed it, a failed update was rolled back automatically, or a command has
    stopped a service and not started it again yet.
    """
    revisions = state.revisions_of(name)
    present = _revision_of_present_state(state, name, 0, RevisionId(""))
    has_interim_stop = any(
        one.lasting_spec is not one.spec for one in services_of_stack(state, name)
    )
    return bool(revisions) and (has_interim_stop or not revisions[-1].is_same_as(present))


def stack_object(tx: Transaction, name: str, new_id: NewId) -> Stack:
    """Return the object of a stack, and create it if necessary.

    Raises:
        InvalidArgument: an invalid name.
    """
    stack = tx.state.stack_by_name(name)
    if stack is None:
        check_stack_name(name)
        tx.create(Stack(id=StackId(new_id()), meta=Meta(), name=name))
        stack = tx.state.stack_by_name(name)
        assert stack is not None
    return stack


def check_stack_name(name: str) -> None:
    """Raise `InvalidArgument` unless a stack may have this name."""
    if not _NAME.fullmatch(name):
        raise InvalidArgument(
            f"invalid stack name {name[:_LONGEST_NAME]!r}: use at most {_LONGEST_NAME} of "
            "[a-zA-Z0-9_.-], and begin with a letter or digit"
        )


def archive_if_empty(tx: Transaction, name: str) -> None:
    """Archive a stack whose last service was removed, so that its secrets and configs can go too.

    A first deployment that failed and is being rolled back has nothing worth archiving, except
    revisions with backups. Its stack object stays, as clients wait for the outcome. A preview is
    never archived, and its object stays until it is removed with its data.
    """
    if not name or has_services(tx.state, name):
        return
    stack = tx.state.stack_by_name(name)
    rollout = stack.rollout if stack is not None else None
    goes_back = rollout is not None and rollout.state == "going back" and not rollout.former
    is_preview = stack is not None and stack.preview is not None
    stays = goes_back or is_preview
    pinned = {pin.revision_id for pin in pins_in(tx.state)}
    has_backups = any(revision.id in pinned for revision in tx.state.revisions_of(name))
    if is_preview or (goes_back and not has_backups):
        for revision in tx.state.revisions_of(name):
            tx.delete(revision)
    else:
        archive_stack(tx, name)
    if not is_preview:
        reserve_name(tx, name)
    if stack is None:
        return
    reservation = tx.state.stack_by_name(archived_name(name))
    if reservation is not None and reservation.profile_images != stack.profile_images:
        tx.update(replace(reservation, profile_images=stack.profile_images))
    if not stays and (stack.lease is None or stack.lease.until <= tx.now):
        tx.delete(stack)
    else:
        tx.update(replace(stack, revision=0, rollout=rollout if goes_back else None))


def services_of_stack(state: ClusterState, name: str) -> list[Service]:
    """Return the services that belong to a stack, sorted by ID."""
    return state.services.find("stack", name)


def has_services(state: ClusterState, name: str) -> bool:
    """Whether a service belongs to a stack."""
    return state.services.count("stack", name) > 0


def _revision_of_present_state(
    state: ClusterState, name: str, number: int, revision_id: RevisionId
) -> StackRevision:
    """Return a revision that describes the stack as it is now, apart from interim stops."""
    services = sorted(services_of_stack(state, name), key=lambda one: one.spec.name)
    specs = [one.lasting_spec for one in services]
    networks = [n for n in state.networks if stack_of(n.spec.labels) == name]
    return StackRevision(
        id=revision_id,
        meta=Meta(),
        stack=name,
        number=number,
        services=tuple(specs),
        networks=tuple(sorted(networks, key=lambda network: network.spec.name)),
        secrets=tuple(SecretId(one) for one in sorted(ids_of_files("secret", *specs))),
        configs=tuple(ConfigId(one) for one in sorted(ids_of_files("config", *specs))),
        logins=tuple(
            ServiceLogin(service=one.spec.name, auth=one.registry_auth)
            for one in services
            if one.registry_auth is not None
        ),
    )


def _unused_versions(state: ClusterState, name: str) -> Iterator[File]:
    """Iterate over versions of the stack's secrets and configs that nothing uses."""
    previous = [service.previous_spec for service in services_of_stack(state, name)]
    for kind in FILE_KINDS:
        needed = ids_of_files(kind, *previous)
        for file in files_of_kind(state, kind):
            labels = file.spec.labels or {}
            if stack_of(labels) != name or CONTENT_LABEL not in labels or file.id in needed:
                continue
            if not state.services.count(kind, file.id) and not state.revisions.count(kind, file.id):
                yield file
