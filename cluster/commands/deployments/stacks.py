"""Deploys a stack in one transaction.

`services`, `networks` and `secrets_configs` change the single objects, `stack_revisions` records
the result, and `rollouts` watches the deployment until its end. `rollbacks` returns to an
earlier revision.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager

from msgspec.structs import replace

from cluster.allocator.ports import Released
from cluster.commands.deployments.leases import check_lease, release_lease
from cluster.commands.deployments.previews import (
    WantedPreview,
    check_not_preview,
    follow_deployment,
)
from cluster.commands.deployments.unreported_rollbacks import acknowledge_rollbacks
from cluster.commands.files import FileKind, FileSpec, files_of_kind, kind_of, with_references
from cluster.commands.guard.guard import note_losses
from cluster.commands.guard.service_change import ServiceChange
from cluster.commands.lookup import find_each, find_network, find_service
from cluster.commands.networks import create_network
from cluster.commands.secrets_configs import create_file
from cluster.commands.service_validation import with_expected_ports
from cluster.commands.services import (
    Accepted,
    Credentials,
    create_service,
    drop_services,
    update_service,
)
from cluster.commands.stack_revisions import (
    has_services,
    record_revision,
    services_of_stack,
    stack_object,
)
from cluster.commands.storage.second_writers import second_writers, unnamed_services
from cluster.conditions.condition import has_lost_node, is_failing
from cluster.errors import ClusterError, FailedPrecondition, InvalidArgument, NotFound
from cluster.model.ids import ConfigId, NetworkId, NewId, SecretId, ServiceId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.networks.network import NetworkSpec
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.spec_struct import ObjectStruct, SpecStruct
from cluster.model.stack import Rollout, stack_of
from cluster.model.tasks.volume_mounts import mounts_of
from cluster.model.units import DurationNs
from cluster.store.backup_pins import data_rollback_of
from cluster.store.encryption import encryption_warnings
from cluster.store.reached_release import has_older_manager
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.backup_policy import ALL_VOLUMES, data_rollback_command
from stack.engine_api.deployment_inputs import DeploymentInputs
from stack.engine_api.rollout_rules import AFTER_FAILURE, PRUNED, OnFailure


class WantedService(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A service to create, or with an ID one to update from the version that the user has seen."""

    service_id: str = ""
    version: int = 0
    spec: ServiceSpec
    auth: RegistryAuth | None = None
    is_auth_given: bool = False


class Watch(SpecStruct, frozen=True, kw_only=True, gc=False):
    """How long a deployment may take, and how long all tasks must run then, in ns.

    `prune_services` and `prune_networks` of the stack, by ID or name, are removed after that. The
    other members are as in `Rollout`.
    """

    timeout: DurationNs = 0
    stable: DurationNs = 0
    prune_services: tuple[str, ...] = ()
    prune_networks: tuple[str, ...] = ()
    on_failure: OnFailure = "atomic"
    services: tuple[str, ...] = ()
    pausing: tuple[str, ...] = ()


class Deployment(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """The objects of a stack to create and update; services may name secrets without their IDs.

    The services in `giving_way`, by ID or name, are removed in the same transaction, before
    anything else. Those in `outgoing` are removed later. They keep their ingress ports until then,
    even if other services ask for these ports. `lease` is the token of the client's lock on the
    stack (`leases`), which is released at the end with `ends_lease`.

    `named` lists all services in the compose files, also unchanged ones. Other tools may leave it
    out. With `prunes`, a service that is not listed is removed first if another service takes
    over its storage. With `preview`, a new stack is a preview (`previews`). `profile_images` are
    the images of the files' services with a profile.

    `no_failover` has the volumes for which the files say ``failover_after: never``. It is None
    unless the client tells what the files decline, so that their ``backups: 0`` is in the specs.
    `no_backups` has the volumes with such a key that no spec shows.
    """

    networks: tuple[NetworkSpec, ...] = ()
    secrets: tuple[SecretSpec, ...] = ()
    configs: tuple[ConfigSpec, ...] = ()
    services: tuple[WantedService, ...] = ()
    giving_way: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    named: tuple[str, ...] | None = None
    prunes: bool = False
    no_backups: frozenset[str] = frozenset()
    no_failover: frozenset[str] | None = None
    profile_images: tuple[str, ...] | None = None
    inputs: DeploymentInputs | None = None
    message: str = ""
    author: str = ""
    lease: str = ""
    ends_lease: bool = False
    ends_rollout: bool = False  # the files ask for what runs after a deployment that has failed
    watch: Watch | None = None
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
        FailedPrecondition: an unfinished rollback has begun to replace the stack's data.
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
    warnings: list[str] = []
    if wanted.prunes or wanted.named is None:  # without `named`, only pruned ones are known
        first = list(second_writers(tx.state, staying, (one.spec for one in wanted.services)))
        warnings += (f"{one}, so {one.old.spec.name} is removed first" for one in first)
        giving_way += tuple(one.old for one in first)
        gone.update(one.old.id for one in first)
    outgoing = {one.spec.name for one in later if one.id not in gone}
    adds = wanted.services or wanted.networks or wanted.secrets or wanted.configs
    is_change = bool(adds or surplus != _Surplus() or giving_way)
    former = _record_as_found(tx, name, new_id) if is_change else 0
    message = wanted.message
    failing = _failing_services(tx, name, former)
    if failing and not message and not has_lost_node(before, services_of_stack(before, name)):
        message = AFTER_FAILURE.format(former)
    drop_services(tx, giving_way)
    made = create_objects(tx, name, wanted, new_id, attempt)
    ids: list[ServiceId] = []
    released = _released_ports(tx.state, wanted)
    for one in wanted.services:
        with attempt("service", one.spec.name):
            _check_stack_label(name, "service", one.spec)
            accepted = _deploy_service(tx, one, new_id, released, outgoing)
            ids.append(accepted.service_id)
            warnings += accepted.warnings
    leaving = outgoing | {one.spec.name for one in map(tx.state.service, surplus.services) if one}
    for one in wanted.services:  # checked last, as the services may have swapped names
        with attempt("service", one.spec.name):
            tx.admit(one.spec, leaving)
    _note_default_backups(tx, name, wanted)
    pruned = {one.spec.name for one in unnamed} if wanted.prunes else set()
    change = ServiceChange(
        before,
        tx.state,
        name,
        names=tuple(one.spec.name for one in wanted.services),
        unnamed=None if wanted.named is None else unnamed,
        leaving=leaving | pruned,
        no_backups=wanted.no_backups,
        no_failover=wanted.no_failover,
    )
    warnings += note_losses(tx, change)
    warnings += encryption_warnings(filter(None, map(tx.state.network, made.networks)), tx.state)
    number = record_revision(
        tx, name, new_id, message=message, author=wanted.author, inputs=wanted.inputs
    )
    watched = _rollout(tx, name, wanted, former, failing, made, surplus) if is_change else None
    if is_change or wanted.ends_rollout:
        tx.update(replace(stack_object(tx, name, new_id), rollout=watched))
    _end_request(tx, name, wanted)
    return Deployed(
        service_ids=tuple(ids),
        revision=number,
        former_revision=former,
        is_watched=watched is not None,
        warnings=tuple(dict.fromkeys(warnings)),
    )


def _begin_request(tx: Transaction, name: str, wanted: Deployment, new_id: NewId) -> None:
    """Check the lease, and move the expiry of a preview."""
    check_lease(tx, name, wanted.lease)
    if wanted.preview is None and wanted.services:
        check_not_preview(tx.state, name)
    follow_deployment(tx, name, wanted.preview, new_id, lease=wanted.lease)


def _end_request(tx: Transaction, name: str, wanted: Deployment) -> None:
    """Note the images of profiles, end the warnings about rollbacks, and release the lease."""
    stack = tx.state.stack_by_name(name)
    images = wanted.profile_images
    if stack is not None and images is not None and images != stack.profile_images:
        tx.update(replace(stack, profile_images=images))
    if wanted.message != PRUNED:  # that request only ends a deployment which has succeeded
        acknowledge_rollbacks(tx, name)
    if wanted.ends_lease:
        release_lease(tx, name, wanted.lease)


def _note_default_backups(tx: Transaction, name: str, wanted: Deployment) -> None:
    """Say which services of a stack have the default, also among those that have not changed."""
    for service in tx.state.services.find("stack", name):
        sources = {ALL_VOLUMES, *(one.source for one in mounts_of(service.spec.task_template))}
        is_recorded = service.has_default_backups or wanted.no_failover is not None
        has_default = is_recorded and sources.isdisjoint(wanted.no_backups)
        if has_default != service.has_default_backups:
            tx.update(replace(service, has_default_backups=has_default))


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


def _failing_services(tx: Transaction, name: str, revision: int) -> tuple[str, ...]:
    """Return the services that have failed in the revision that a deployment finds.

    A revision to which the managers have just returned is known to run.
    """
    stack = tx.state.stack_by_name(name)
    last = stack.rollout if stack is not None else None
    if last is not None and last.state == "back" and last.revision + 1 == revision:
        return last.failing
    services = services_of_stack(tx.state, name) if revision else ()
    return tuple(service.spec.name for service in services if is_failing(tx.state, service, tx.now))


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


def _surplus(state: ClusterState, name: str, wanted: Deployment) -> _Surplus:
    """Return the objects to remove after success; all must belong to the stack."""
    if wanted.watch is None:
        return _Surplus()
    texts = wanted.watch.prune_services
    services = _services_to_remove(state, name, wanted, texts, "Atomic.PruneServices")
    texts = wanted.watch.prune_networks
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
    pairs = ((find_service(state, one.service_id), one.spec) for one in updates)
    return Released((old, with_expected_ports(state, spec, old.spec)) for old, spec in pairs)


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
    tx: Transaction,
    name: str,
    wanted: Deployment,
    former: int,
    failing: tuple[str, ...],
    made: _Created,
    surplus: _Surplus,
) -> Rollout | None:
    """Return the rollout that the leader watches, None if the client asks for none.

    A rollout that replaces an unfinished one inherits that one's revision to return to, and its
    list of created objects.
    """
    if wanted.watch is None or not can_watch(tx.state, wanted.watch.on_failure):
        return None
    stack = tx.state.stack_by_name(name)
    assert stack is not None, "a deployment creates it"
    before = stack.rollout
    # A first deployment that was not atomic has not agreed to its removal.
    if (
        before is not None
        and before.is_pending
        and (before.former or before.on_failure == "atomic")
    ):
        former = before.former
        failing = before.failing
        made = _Created(
            networks=(*before.made_networks, *made.networks),
            secrets=(*before.made_secrets, *made.secrets),
            configs=(*before.made_configs, *made.configs),
        )
    # Other names would only take room that no quota of a token counts.
    own = sorted(service.spec.name for service in services_of_stack(tx.state, name))
    return Rollout(
        revision=stack.revision,
        former=former,
        author=wanted.author,
        began_at=tx.now,
        timeout_ns=wanted.watch.timeout,
        stable_ns=wanted.watch.stable,
        made_networks=made.networks,
        made_secrets=made.secrets,
        made_configs=made.configs,
        surplus_services=surplus.services,
        surplus_networks=surplus.networks,
        on_failure=wanted.watch.on_failure,
        services=tuple(filter(set(wanted.watch.services).__contains__, own)),
        pausing=tuple(filter(set(wanted.watch.pausing).__contains__, own)),
        failing=failing,
    )


def can_watch(state: ClusterState, on_failure: OnFailure) -> bool:
    """Whether a rollout may be stored: a manager of 0.7.0 would take any for an atomic one."""
    return on_failure == "atomic" or not has_older_manager(state, "0.8.0")


def _check_stack_label(name: str, kind: str, spec: ServiceSpec | NetworkSpec) -> None:
    if (stack := stack_of(spec.labels)) != name:
        raise InvalidArgument(
            f"{kind} {spec.name}: its label says stack {stack!r}, not {name!r}"
        ).about(kind, spec.name)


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
