"""Deploys a stack or rolls it back, in one transaction.

`services`, `networks` and `secrets_configs` change the single objects, `stack_revisions` records
the result, and `rollouts` watches an atomic deployment until its end.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from itertools import combinations

from msgspec.structs import replace

from cluster.allocator.ports import Released, with_ports
from cluster.allocator.subnets import restored
from cluster.commands.deployments.leases import check_lease, release_lease
from cluster.commands.deployments.previews import (
    WantedPreview,
    check_not_preview,
    follow_deployment,
)
from cluster.commands.deployments.unreported_rollbacks import acknowledge_rollbacks
from cluster.commands.files import FileKind, FileSpec, files_of_kind, kind_of, with_references
from cluster.commands.lookup import find_each, find_network, find_service
from cluster.commands.networks import create_network
from cluster.commands.removal_warnings import removal_warnings, removals_of_deployment
from cluster.commands.removed_stacks import restore_archive
from cluster.commands.secrets_configs import create_file
from cluster.commands.service_validation import (
    check_fixed_addresses,
    check_references,
    with_defaults,
)
from cluster.commands.service_warnings import missing_volume_warnings, service_warnings
from cluster.commands.services import (
    Accepted,
    Credentials,
    create_service,
    drop_services,
    update_service,
    with_spec,
)
from cluster.commands.stack_revisions import (
    archive_if_empty,
    has_services,
    record_revision,
    services_of_stack,
    stack_object,
)
from cluster.commands.storage.second_writers import (
    SecondWriter,
    check_second_writer,
    half_renamed,
    second_writers,
    unnamed_services,
)
from cluster.commands.storage.storage_warnings import change_warnings
from cluster.errors import ClusterError, FailedPrecondition, InvalidArgument, NotFound
from cluster.model.ids import ConfigId, NetworkId, NewId, SecretId, ServiceId
from cluster.model.meta import Meta
from cluster.model.network import Network, NetworkSpec
from cluster.model.registry_login import RegistryAuth
from cluster.model.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.service import Service, ServiceSpec
from cluster.model.spec_struct import ObjectStruct, SpecStruct
from cluster.model.stack import KEPT_REVISIONS, Rollout, StackRevision, archived_name, stack_of
from cluster.model.units import DurationNs, Timestamp
from cluster.orchestrator.rollout_outcome import has_failed
from cluster.store.backup_pins import data_rollback_of
from cluster.store.encryption import encryption_warnings
from cluster.store.state import ClusterState, port_key
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import data_rollback_command
from stack.engine_api.rollout_rules import (
    AFTER_FAILURE,
    AS_ROLLED_BACK,
    BACK_AFTER_FAILURE,
    PRUNED,
    ROLLBACK_TO,
)


class WantedService(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A service to create, or with an ID one to update from the version that the user has seen."""

    service_id: str = ""
    version: int = 0
    spec: ServiceSpec
    auth: RegistryAuth | None = None
    is_auth_given: bool = False


class Watch(SpecStruct, frozen=True, kw_only=True, gc=False):
    """How long an atomic deployment may take, and how long all tasks must run then, in ns.

    `prune_services` and `prune_networks` of the stack, by ID or name, are removed after that.
    """

    timeout: DurationNs = 0
    stable: DurationNs = 0
    prune_services: tuple[str, ...] = ()
    prune_networks: tuple[str, ...] = ()


class Deployment(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The objects of a stack to create and update; services may name secrets without their IDs.

    The services in `giving_way`, by ID or name, are removed in the same transaction, before
    anything else. Those in `outgoing` are removed later. They keep their ingress ports until then,
    even if other services ask for these ports. `lease` is the token of the client's lock on the
    stack (`leases`), which is released at the end with `ends_lease`.

    `named` lists all services in the compose files, also unchanged ones. Earlier clients do not
    send it. With `prunes`, a service that is not listed is removed first if another service takes
    over its storage. With `preview`, a new stack is a preview (`previews`). `no_backups` has the
    volumes for which the files say ``backups: 0`` (`ended_backups`).
    """

    networks: tuple[NetworkSpec, ...] = ()
    secrets: tuple[SecretSpec, ...] = ()
    configs: tuple[ConfigSpec, ...] = ()
    services: tuple[WantedService, ...] = ()
    giving_way: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    named: tuple[str, ...] | None = None
    prunes: bool = False
    no_backups: frozenset[str] | None = None
    message: str = ""
    author: str = ""
    lease: str = ""
    ends_lease: bool = False
    atomic: Watch | None = None
    preview: WantedPreview | None = None


class _Created(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The objects that a deployment has created, except services."""

    networks: tuple[NetworkId, ...]
    secrets: tuple[SecretId, ...]
    configs: tuple[ConfigId, ...]


class _Surplus(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The objects to remove after a deployment has succeeded."""

    services: tuple[ServiceId, ...] = ()
    networks: tuple[NetworkId, ...] = ()


class Deployed(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The services, in the order of the request or by name, and the resulting revision."""

    service_ids: tuple[ServiceId, ...]
    revision: int
    former_revision: int
    is_watched: bool = False
    warnings: tuple[str, ...] = ()
    data_warnings: tuple[str, ...] = ()  # those for which --protect-data refuses


Attempt = Callable[[str, str], AbstractContextManager[None]]
"""Surrounds the change of one object, given its kind and name."""


@contextmanager
def _naming_in_errors(kind: str, name: str) -> Iterator[None]:
    """Name the object in its error: the request has several."""
    try:
        yield
    except ClusterError as error:
        error.within(kind, name)
        raise


def deploy_stack(
    tx: Transaction,
    name: str,
    wanted: Deployment,
    new_id: NewId,
    attempt: Attempt = _naming_in_errors,
) -> Deployed:
    """Create and update all objects of a deployment, and record the result as a revision.

    `attempt` surrounds the change of each object. If it suppresses errors, as in `stack_trial`, the
    deployment goes on after an object was refused.

    Raises:
        AlreadyExists: another client holds the lease, or a name is taken.
        FailedPrecondition: a service would write beside one that the files do not name.
        InvalidArgument: an invalid member, or an object of another stack.
        NotFound: a service, network, secret or config that does not exist.
        OutOfSequence: a service has changed since.
        Unimplemented: a setting that is not supported.
    """
    _begin_request(tx, name, wanted, new_id)
    before = tx.state
    surplus = _surplus(tx.state, name, wanted)
    giving_way = _services_to_remove(tx.state, name, wanted, wanted.giving_way, "Remove")
    later = _services_to_remove(tx.state, name, wanted, wanted.outgoing, "Outgoing")
    unnamed = _services_not_in_files(tx.state, name, wanted, surplus, (*giving_way, *later))
    gone = {one.id for one in giving_way}
    staying = [one for one in unnamed if one.id not in gone]
    writers = list(second_writers(tx.state, staying, (one.spec for one in wanted.services)))
    warnings: list[str] = []
    if wanted.prunes or wanted.named is None:  # an earlier client names only what it prunes
        first = {one.old.id: one for one in writers if one.is_new}
        warnings += (f"{one}, so {one.old.spec.name} is removed first" for one in first.values())
        giving_way += tuple(one.old for one in first.values())
        writers = []
        gone.update(first)
    outgoing = {one.spec.name for one in later if one.id not in gone}
    adds = wanted.services or wanted.networks or wanted.secrets or wanted.configs
    is_change = bool(adds or surplus != _Surplus() or giving_way)
    former = _record_as_found(tx, name, new_id) if is_change else 0
    message = wanted.message
    if former and not message and _had_failed_before(tx, name, former, new_id):
        message = AFTER_FAILURE.format(former)
    drop_services(tx, giving_way)
    made = create_objects(tx, name, wanted, new_id, attempt)
    ids: list[ServiceId] = []
    released = _released_ports(tx.state, wanted)
    refused = {one.new: one for one in reversed(writers) if one.is_new and one.is_refused}
    for one in wanted.services:
        with attempt("service", one.spec.name):
            _check_stack_label(name, "service", one.spec)
            check_second_writer(refused.get(one.spec.name))
            accepted = _deploy_service(tx, one, new_id, released, outgoing)
            ids.append(accepted.service_id)
            warnings += accepted.warnings
    leaving = outgoing | {one.spec.name for one in map(tx.state.service, surplus.services) if one}
    for one in wanted.services:  # checked last, as the services may have swapped names
        with attempt("service", one.spec.name):
            tx.admit(one.spec, leaving)
    pruned = {one.spec.name for one in unnamed} if wanted.prunes else set()
    removed = removals_of_deployment(
        services_of_stack(before, name), tx.state, leaving | pruned, wanted.no_backups
    )
    names = (one.spec.name for one in wanted.services)
    data_warnings = (
        *removed.about_data,
        *missing_volume_warnings(tx.state, _specs_of(tx.state, ids)),
        *map(_second_writer_warning, writers),
        *change_warnings(before, tx.state, names, None if wanted.named is None else unnamed),
    )
    warnings += (*removed.texts, *data_warnings)
    warnings += encryption_warnings(filter(None, map(tx.state.network, made.networks)), tx.state)
    number = record_revision(tx, name, new_id, message=message, author=wanted.author)
    watched = _rollout(tx, name, wanted, former, made, surplus) if is_change else None
    if is_change:
        tx.update(replace(stack_object(tx, name, new_id), rollout=watched))
    _end_request(tx, name, wanted)
    return Deployed(
        service_ids=tuple(ids),
        revision=number,
        former_revision=former,
        is_watched=watched is not None,
        warnings=tuple(dict.fromkeys(warnings)),
        data_warnings=data_warnings,
    )


def _begin_request(tx: Transaction, name: str, wanted: Deployment, new_id: NewId) -> None:
    """Check the lease, and move the expiry of a preview."""
    check_lease(tx, name, wanted.lease)
    if wanted.preview is None and wanted.services:
        check_not_preview(tx.state, name)
    follow_deployment(tx, name, wanted.preview, new_id, lease=wanted.lease)


def _end_request(tx: Transaction, name: str, wanted: Deployment) -> None:
    """End the warnings about earlier rollbacks, and release the lease if that is wanted."""
    if wanted.message != PRUNED:  # that request only ends a deployment which has succeeded
        acknowledge_rollbacks(tx, name)
    if wanted.ends_lease:
        release_lease(tx, name, wanted.lease)


def _record_as_found(tx: Transaction, name: str, new_id: NewId) -> int:
    """Record the state to which a rollback returns, and return its revision; 0 for a new stack.

    Other clients may have changed the stack since its last revision.
    """
    if not has_services(tx.state, name):
        return 0
    _check_data_is_whole(tx.state, name)
    return record_revision(tx, name, new_id, message="as it was found", author="")


def _check_data_is_whole(state: ClusterState, name: str) -> None:
    """Refuse to deploy onto data that an unfinished rollback may have replaced in part."""
    begun = data_rollback_of(state, name)
    if begun is not None and begun.restore_version:
        raise FailedPrecondition(
            f"an unfinished rollback has begun to replace the data of stack {name}: finish it with"
            f" `{data_rollback_command(name, 0)}`, or accept the data as it is with"
            f" `stack rollback {name} {begun.left_revision}`"
        ).naming_no_others()


def _had_failed_before(tx: Transaction, name: str, revision: int, new_id: NewId) -> bool:
    """Whether the stack has failed in the revision that a deployment finds.

    A revision to which the managers have just returned is known to run.
    """
    last = stack_object(tx, name, new_id).rollout
    if last is not None and last.state == "back" and last.revision + 1 == revision:
        return False
    return has_failed(tx.state, services_of_stack(tx.state, name))


def _deploy_service(
    tx: Transaction,
    wanted: WantedService,
    new_id: NewId,
    released: Released,
    outgoing: Collection[str],
) -> Accepted:
    """Create or update a service; it may take ports that services in `released` give up."""
    spec = with_file_ids(tx.state, wanted.spec)
    if not wanted.service_id:
        return create_service(
            tx, spec, new_id, wanted.auth, released, outgoing=outgoing, must_start=True
        )
    auth = Credentials(given=wanted.auth, is_given=wanted.is_auth_given)
    found = find_service(tx.state, wanted.service_id)
    released.discard(found.id)
    return update_service(
        tx, found.id, wanted.version, spec, auth, released, outgoing=outgoing, must_start=True
    )


def _services_not_in_files(
    state: ClusterState,
    name: str,
    wanted: Deployment,
    surplus: _Surplus,
    removed: Iterable[Service],
) -> list[Service]:
    """Return the services of the stack that the files do not name, as far as the request tells."""
    if wanted.named is None:
        return [*removed, *filter(None, map(state.service, surplus.services))]
    named = {*wanted.named, *(one.spec.name for one in wanted.services)}
    return unnamed_services(state, name, named)


def _second_writer_warning(one: SecondWriter) -> str:
    return f"{one}, but the compose files lack {one.old.spec.name}: --prune removes it"


def _surplus(state: ClusterState, name: str, wanted: Deployment) -> _Surplus:
    """Return the objects to remove after success; all must belong to the stack."""
    if wanted.atomic is None:
        return _Surplus()
    texts = wanted.atomic.prune_services
    services = _services_to_remove(state, name, wanted, texts, "Atomic.PruneServices")
    texts = wanted.atomic.prune_networks
    networks = find_each(find_network, state, texts, "Atomic.PruneNetworks")
    for network in networks:
        _check_stack_label(name, "network", network.spec)
    return _Surplus(
        services=tuple(one.id for one in services), networks=tuple(one.id for one in networks)
    )


def _services_to_remove(
    state: ClusterState, name: str, wanted: Deployment, texts: Iterable[str], place: str
) -> tuple[Service, ...]:
    """Return the services to remove; they must belong to the stack and not be updated."""
    changed = {find_service(state, o.service_id).id for o in wanted.services if o.service_id}
    services = find_each(find_service, state, texts, place)
    for service in services:
        _check_stack_label(name, "service", service.spec)
        if service.id in changed:
            raise InvalidArgument(
                f"service {service.spec.name}: the request both updates and removes it"
            )
    return services


def _released_ports(state: ClusterState, wanted: Deployment) -> Released:
    """Return the services that release ports to others of the deployment."""
    updates = (one for one in wanted.services if one.service_id)
    return Released(
        (find_service(state, one.service_id), with_defaults(one.spec)) for one in updates
    )


def _has_subnet(network: NetworkSpec) -> bool:
    """Whether a network names its IPv4 subnet."""
    return network.ipam is not None and any("." in one.subnet for one in network.ipam.config)


def create_objects(
    tx: Transaction,
    name: str,
    wanted: Deployment,
    new_id: NewId,
    attempt: Attempt = _naming_in_errors,
) -> _Created:
    """Create the networks, secrets and configs of a deployment."""
    networks = tuple(NetworkId(new_id()) for _ in wanted.networks)
    # Networks that name a subnet come first, or another network could be assigned that subnet.
    pairs = sorted(
        zip(wanted.networks, networks, strict=True), key=lambda pair: not _has_subnet(pair[0])
    )
    for network, network_id in pairs:
        with attempt("network", network.name):
            _check_stack_label(name, "network", network)
            create_network(tx, network, network_id)
    secrets = tuple(SecretId(new_id()) for _ in wanted.secrets)
    configs = tuple(ConfigId(new_id()) for _ in wanted.configs)
    specs: tuple[FileSpec, ...] = (*wanted.secrets, *wanted.configs)
    for spec, file_id in zip(specs, (*secrets, *configs), strict=True):
        with attempt(kind_of(spec), spec.name):
            create_file(tx, spec, file_id)
    return _Created(networks=networks, secrets=secrets, configs=configs)


def _rollout(
    tx: Transaction, name: str, wanted: Deployment, former: int, made: _Created, surplus: _Surplus
) -> Rollout | None:
    """Return the rollout that the leader watches, None for a deployment that is not atomic.

    A rollout that replaces an unfinished one inherits that one's revision to return to, and its
    list of created objects.
    """
    if wanted.atomic is None:
        return None
    stack = tx.state.stack_by_name(name)
    assert stack is not None, "a deployment creates it"
    before = stack.rollout
    if before is not None and before.is_pending:
        former = before.former
        made = _Created(
            networks=(*before.made_networks, *made.networks),
            secrets=(*before.made_secrets, *made.secrets),
            configs=(*before.made_configs, *made.configs),
        )
    return Rollout(
        revision=stack.revision,
        former=former,
        author=wanted.author,
        began_at=tx.now,
        timeout_ns=wanted.atomic.timeout,
        stable_ns=wanted.atomic.stable,
        made_networks=made.networks,
        made_secrets=made.secrets,
        made_configs=made.configs,
        surplus_services=surplus.services,
        surplus_networks=surplus.networks,
    )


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
        warnings += service_warnings(tx.state, spec)
    warnings += missing_volume_warnings(tx.state, _specs_of(tx.state, ids))
    warnings += change_warnings(found, tx.state, wanted, unnamed_services(found, name, wanted))
    warnings += removal_warnings(services_of_stack(found, name), tx.state)
    archive_if_empty(tx, name)
    reached = record_revision(tx, name, new_id, message=message, author=author)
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


def _check_stack_label(name: str, kind: str, spec: ServiceSpec | NetworkSpec) -> None:
    if (stack := stack_of(spec.labels)) != name:
        raise InvalidArgument(
            f"{kind} {spec.name}: its label says stack {stack!r}, not {name!r}"
        ).about(kind, spec.name)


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
        )
        tx.create(with_ports(tx.state, made, released, others))
        return made.id
    if service.spec != spec:
        changed = replace(with_spec(tx, service, spec), registry_auth=login)
        tx.update(with_ports(tx.state, changed, released, others))
    return service.id


def with_file_ids(state: ClusterState, spec: ServiceSpec) -> ServiceSpec:
    """Add the IDs of secrets and configs that the spec refers to by name only."""

    def change(kind: FileKind, file_id: str, name: str) -> tuple[str, str]:
        if file_id:
            return file_id, name
        for file in files_of_kind(state, kind).find("name", name.lower()):
            if file.spec.name == name:
                return file.id, name
        raise NotFound(f"{kind} {name} not found").about(kind, name)

    return with_references(spec, change)


def _specs_of(state: ClusterState, ids: Iterable[ServiceId]) -> list[ServiceSpec]:
    return [service.spec for service in map(state.service, ids) if service is not None]
