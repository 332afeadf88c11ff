"""Rolls a stack back to one of its revisions, in one transaction.

`stack_revisions` records the revisions, and `removed_stacks` keeps those of a removed stack.
`rollouts` returns to a revision when a deployment of `stacks` has failed.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import combinations

from msgspec.structs import replace

from cluster.allocator.ports import Released, with_ports
from cluster.allocator.subnets import restored
from cluster.commands.deployments.leases import check_lease
from cluster.commands.deployments.stacks import Deployed
from cluster.commands.deployments.unreported_rollbacks import acknowledge_rollbacks
from cluster.commands.guard.guard import note_losses
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.limited_ports import limit_warnings, limited_again
from cluster.commands.removed_stacks import restore_archive
from cluster.commands.service_validation import check_fixed_addresses, check_references
from cluster.commands.service_warnings import service_warnings
from cluster.commands.services import drop_services, gets_default_backups, with_spec
from cluster.commands.stack_revisions import (
    archive_if_empty,
    has_services,
    record_revision,
    services_of_stack,
    stack_object,
)
from cluster.commands.storage.second_writers import half_renamed, unnamed_services
from cluster.errors import FailedPrecondition, NotFound
from cluster.model.ids import NetworkId, NewId, ServiceId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.meta import Meta
from cluster.model.networks.network import Network
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.stack import KEPT_REVISIONS, StackRevision, archived_name, stack_of
from cluster.model.units import Timestamp
from cluster.store.backup_pins import data_rollback_of
from cluster.store.state import ClusterState, port_key
from cluster.store.transaction import Transaction
from stack.engine_api.rollout_rules import AS_ROLLED_BACK, BACK_AFTER_FAILURE, ROLLBACK_TO


def roll_back_stack(
    tx: Transaction, name: str, number: int, new_id: NewId, *, author: str, lease: str
) -> Deployed:
    """Roll a stack back to a revision: the same specs, secrets, configs and images.

    Services that the revision does not have are removed. A removed stack is restored from its
    archive. `number` is as for `find_revision`, and `lease` the token of the client's lease, "" for
    none.

    Raises:
        AlreadyExists: another client holds the lease, or the name of a removed network is taken.
        NotFound: the revision, or an external network of it, does not exist.
        InvalidArgument: a secret or config of it was removed, or a service outside the stack has
            taken a port of it.
        FailedPrecondition: another network has taken the subnet of a removed one, or the revision
            is from the middle of a rename, and has two writers.
    """
    check_lease(tx, name, lease)
    stack = stack_object(tx, name, new_id)
    ends_data_rollback = data_rollback_of(tx.state, name) is not None
    # The user decides now, and not the leader that watches a rollout.
    tx.update(replace(stack, rollout=None, data_rollback=None))
    acknowledge_rollbacks(tx, name)
    number = find_revision(tx.state, name, number).number
    if was_removed(tx.state, name):
        restore_archive(tx, name)
        newest = tx.state.revisions_of(name)[-1].number
        tx.update(replace(stack_object(tx, name, new_id), revision=newest))
    revision = find_revision(tx.state, name, number)
    revisions = tx.state.revisions_of(name)
    if writers := half_renamed(revisions, number):
        raise FailedPrecondition(
            f"revision {number} is from the middle of a rename, and its {writers}: roll back to "
            f"revision {number - 1} before it, or to revision {number + 1} after it"
        )
    would_drop_target = len(revisions) >= KEPT_REVISIONS and revision.number == revisions[0].number
    # Recording the present state deletes the oldest revision, which may be the one to restore.
    # A rollback with data has recorded the state before it stopped the services.
    if not would_drop_target and not ends_data_rollback and has_services(tx.state, name):
        record_revision(tx, name, new_id, message="as it was found", author="")
    message = ROLLBACK_TO.format(revision.number)
    return restore_revision(tx, name, revision, new_id, author=author, message=message)


def renew_logins(tx: Transaction, name: str, logins: Mapping[str, RegistryAuth | None]) -> None:
    """Give the services of a stack the logins for their images."""
    for service in services_of_stack(tx.state, name):
        if login := logins.get(service.spec.image):
            tx.update(replace(service, registry_auth=login))


def restore_revision(
    tx: Transaction, name: str, revision: StackRevision, new_id: NewId, *, author: str, message: str
) -> Deployed:
    """Restore the state of a stack in a revision, without checking the lease.

    Raises:
        AlreadyExists: a network outside the stack has taken the name of a removed one.
        NotFound: an external network was removed.
        InvalidArgument: a secret or config was removed, a service outside the stack has taken a
            port, or a fixed address is outside the subnet of its network.
        FailedPrecondition: another network has taken the subnet of a removed one.
    """
    found = tx.state
    former = stack_object(tx, name, new_id).revision
    replacements = _restore_networks(tx, name, revision.networks)
    specs = [_with_networks(tx.state, spec, replacements) for spec in revision.services]
    present = {service.spec.name: service for service in services_of_stack(tx.state, name)}
    running = {key: service.spec for key, service in present.items()}
    specs = [limited_again(tx.state, spec, running.get(spec.name)) for spec in specs]
    wanted = {spec.name: spec for spec in specs}
    modes = {spec.name: spec.mode_name for spec in specs}
    gone = [key for key, one in present.items() if modes.get(key) != one.spec.mode_name]
    drop_services(tx, [present.pop(key) for key in gone])
    released = Released((service, wanted[key]) for key, service in present.items())
    ids: list[ServiceId] = []
    warnings: list[str] = []
    for spec in specs:
        before = present.get(spec.name)
        if before is not None:
            released.discard(before.id)
        login = revision.login_of(spec.name)
        if newer := found.service_by_name(spec.name):
            login = newer.login_for(spec, login)
        ids.append(_restore_service(tx, before, spec, login, new_id, released, wanted))
        warnings += limit_warnings(tx.state, spec, before.spec if before else None)
        warnings += service_warnings(tx.state, spec)
    unnamed = unnamed_services(found, name, wanted)
    change = ServiceChange(found, tx.state, name, tuple(wanted), unnamed, is_rollback=True)
    warnings += note_losses(tx, change)
    archive_if_empty(tx, name)
    reached = record_revision(
        tx, name, new_id, message=message, author=author, inputs=revision.inputs
    )
    return Deployed(
        service_ids=tuple(ids),
        revision=reached,
        former_revision=former,
        warnings=tuple(dict.fromkeys(warnings)),
    )


def find_revision(state: ClusterState, name: str, number: int) -> StackRevision:
    """Return a revision; 0 means the previous one, or the last one of a removed stack.

    Raises:
        NotFound: it does not exist, or is no longer kept.
    """
    revisions = known_revisions(state, name)
    if not revisions:
        raise NotFound(
            f"stack {name} has no revisions: it was not deployed by `stack deploy`, or was removed "
            "more than a day ago"
        )
    if number == 0 and was_removed(state, name):
        return revisions[-1]
    if number == 0:
        for former, failed in combinations(revisions, 2):
            if revisions[-1].message == BACK_AFTER_FAILURE.format(former.number, failed.number):
                return former  # the previous revision is the one that has failed
        if revisions[-1].message == AS_ROLLED_BACK and len(revisions) > 2:
            revisions = revisions[:-1]  # an automatic rollback counts with the failed revision
        if len(revisions) < 2:
            raise NotFound(f"stack {name} has no revision before {revisions[-1].number}")
        whole = (one for one in revisions[-2::-1] if not half_renamed(revisions, one.number))
        return next((one for one in whole if not _is_mid_rename(one)), revisions[-2])
    for revision in revisions:
        if revision.number == number:
            return revision
    kept = ", ".join(str(one.number) for one in revisions)
    raise NotFound(f"revision {number} of stack {name} is not kept; available are {kept}")


def _is_mid_rename(revision: StackRevision) -> bool:
    """Whether two of its services name the same ingress port: the old one was still there."""
    taken: set[str] = set()
    for spec in revision.services:
        ingress = (one for one in spec.ports if one.published_port and one.publish_mode != "host")
        keys = set(map(port_key, ingress))
        if keys & taken:
            return True
        taken |= keys
    return False


def known_revisions(state: ClusterState, name: str) -> list[StackRevision]:
    """Return the revisions of a stack, or of a removed one, the oldest first."""
    return state.revisions_of(archived_name(name) if was_removed(state, name) else name)


def was_removed(state: ClusterState, name: str) -> bool:
    """Whether a stack was removed and can be restored."""
    return (
        not state.revisions_of(name)
        and bool(state.revisions_of(archived_name(name)))
        and not has_services(state, name)
    )


def _restore_networks(
    tx: Transaction, name: str, networks: Iterable[Network]
) -> dict[str, NetworkId]:
    """Create those networks of a revision again that were removed.

    Returns:
        The new ID by the old ID, for each network that is not created because the stack
        already has another network with that name.
    """
    replacements: dict[str, NetworkId] = {}
    for network in networks:
        if network.id in tx.state.networks:
            continue
        replacement = tx.state.network_by_name(network.spec.name)
        if replacement is not None and stack_of(replacement.spec.labels) == name:
            replacements[network.id] = replacement.id
        else:
            tx.create(restored(tx.state, network))
    return replacements


def _with_networks(
    state: ClusterState, spec: ServiceSpec, replacements: Mapping[str, NetworkId]
) -> ServiceSpec:
    """Return a spec that refers to the replacements of removed networks."""
    template = spec.task_template
    if not any(one.target in replacements for one in template.networks):
        return spec
    networks = tuple(
        replace(one, target=replacements.get(one.target, one.target)) for one in template.networks
    )
    moved = replace(
        spec,
        task_template=replace(template, networks=networks),
        networks=networks if spec.networks else (),
    )
    check_fixed_addresses(state, moved)
    return moved


def _restore_service(
    tx: Transaction,
    service: Service | None,
    spec: ServiceSpec,
    login: RegistryAuth | None,
    new_id: NewId,
    released: Released,
    others: Collection[str],
) -> ServiceId:
    """Create or update a service with the spec of a revision, and return its ID.

    `service` is the present service, if there is one. `others` names the revision's services. In a
    revision from the middle of a rename, one of them may ask for the same ports.
    """
    try:
        check_references(tx.state, spec)
    except NotFound as error:  # a network of others: the stack's own were restored before
        raise NotFound(f"service {spec.name}: {error}; deploy the files instead") from None
    if service is None:
        made = Service(
            id=ServiceId(new_id()),
            meta=Meta(),
            spec=spec,
            spec_version=tx.revision,
            job_began_at=tx.now if spec.is_job else Timestamp(0),
            registry_auth=login,
            has_default_backups=gets_default_backups(tx.state, spec),
        )
        tx.create(with_ports(tx.state, made, released, others))
        return made.id
    if service.spec != spec:
        changed = replace(with_spec(tx, service, spec), registry_auth=login)
        tx.update(with_ports(tx.state, changed, released, others))
    return service.id
