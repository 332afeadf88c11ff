"""Reads the objects of a stack from the cluster, and the external ones that it uses."""

import contextlib
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from http import HTTPStatus
from typing import Final, NamedTuple

import msgspec

from stack.check.refusals import refusal_of
from stack.deploy.planning import file_versions
from stack.deploy.planning.fixed_settings import (
    other_modes,
    other_networks,
    other_volumes,
    volume_mounts,
)
from stack.deploy.planning.plan import ObservedStack
from stack.deploy.planning.running_compose import project_of
from stack.engine.client import EngineClient
from stack.engine.payloads import FileKind, Json, Named, Network, Service, mounts_of
from stack.engine_api.docker_phrases import ONLY_LABELS
from stack.engine_api.project_files import archived_paths
from stack.engine_api.volume_archive import BEING_FILLED, FIRST_FILL_LABEL
from stack.engine_api.well_known import (
    CONTENT_LABEL,
    NAMESPACE_LABEL,
    SHARED_BY_LABEL,
    taken_by_local_network,
)
from stack.errors import EngineError, NotConverged, NotFound, StackError
from stack.translate.declared_networks import changed_policies
from stack.translate.object_names import is_predefined, stack_label
from stack.translate.stack_spec import StackSpec

_FILE_KINDS: Final[tuple[FileKind, ...]] = ("secret", "config")


class _Unusable(NamedTuple):
    """An object that the stack needs and cannot use."""

    kind: str
    name: str
    error: StackError


class _TakenName(NamedTuple):
    """The name of a new network that another network has already."""

    name: str
    message: str
    is_local: bool  # the other network exists on one node only
    is_of_compose: bool


class MissingObject(StackError):
    """An external network, secret or config does not exist, or the network is one node's."""


def read_stack(
    client: EngineClient,
    wanted: StackSpec,
    *,
    is_dry: bool = False,
    beside_compose: bool = False,
) -> ObservedStack:
    """Read the networks, secrets, configs and services of a stack, and its external objects.

    An error names all objects that cannot be used, at their lines. With `is_dry`, a local
    network that has the name of a wanted one is only a warning. With `beside_compose`, such a
    network is passed over if Compose has made it.

    Raises:
        MissingObject: an external network that a service joins cannot be used, or an external
            secret or config does not exist.
        EngineError: the API refused, for example because the node is not a manager.
    """
    with client.reading_ahead(*stack_reads(client, wanted)):
        return _read(client, wanted, is_dry=is_dry, beside_compose=beside_compose)


def first_reads(client: EngineClient, stack: str) -> list[Callable[[], object]]:
    """Return the reads that need only a stack's name, and decide which others are needed."""
    return [
        partial(client.stack, stack),
        partial(read_services, client, stack),
        partial(client.stack_images, stack),
    ]


def stack_reads(client: EngineClient, wanted: StackSpec) -> list[Callable[[], object]]:
    """Return the calls that `read_stack` may make, for `EngineClient.reading_ahead`."""
    reads: list[Callable[[], object]] = [
        partial(read_services, client, wanted.name),
        partial(_volumes, client, wanted),
        partial(client.networks, {"label": stack_label(wanted.name)}),
        client.networks,
    ]
    external = _used_among(wanted.external_networks, "network", wanted)
    reads += (partial(client.network, name) for name in external)
    reads += (partial(client.network, name, scope="swarm") for name in sorted(_predefined(wanted)))
    for kind in _FILE_KINDS:
        reads.append(partial(_labelled_files, kind, client, wanted))
        names = (*_external_files(kind, wanted), *_own_files(kind, wanted))
        reads += (partial(client.file, kind, name) for name in names)
    return reads


def read_services(client: EngineClient, stack: str) -> ObservedStack:
    """Read only the services of a stack."""
    services = client.services({"label": stack_label(stack)}, status=True, conditions=True)
    by_name = {service["Spec"]["Name"]: service for service in services}
    return ObservedStack(services=by_name, network_ids={})


def secrets_with_checksums(client: EngineClient, stack: str) -> list[Named]:
    """List a stack's secrets; those that hold the project's paths have their checksums."""
    query = {"filters": {"label": {stack_label(stack): True}}, "checksums": 1}
    return list(client.request("GET", "/secrets", query))


def _read(
    client: EngineClient, wanted: StackSpec, *, is_dry: bool, beside_compose: bool
) -> ObservedStack:
    label = stack_label(wanted.name)
    by_name = read_services(client, wanted.name).services
    services = list(by_name.values())
    _refuse_other_storage(wanted, services)
    volumes = _volumes(client, wanted)
    own = {request["Name"] for request in wanted.networks}
    networks = [  # a node's local network cannot serve as a wanted one, despite its label
        network
        for network in client.networks({"label": label})
        if network.get("Scope") == "swarm" or network["Name"] not in own
    ]
    ids = {network["Name"]: network["Id"] for network in networks}
    unusable: list[_Unusable] = []
    for name in _used_among(wanted.external_networks, "network", wanted):
        with _collecting_unusable(unusable, "network", name):
            ids[name] = _external_network(client, name)
    local: list[str] = []
    existing = client.networks() if own - set(ids) else []
    ids |= _shared_networks(wanted.name, own, existing)
    for taken in _taken_names(own - set(ids), existing):
        if taken.is_of_compose and beside_compose:
            continue
        if taken.is_local and is_dry:
            local.append(taken.message)
        else:
            unusable.append(_Unusable("network", taken.name, NotConverged(taken.message)))
    secrets = _files("secret", client, wanted, unusable)
    configs = _files("config", client, wanted, unusable)
    if unusable:
        raise _combined_error(wanted, unusable)
    for name in _predefined(wanted):
        known = client.network(name, scope="swarm")  # the cluster's own "host" has another ID
        if known is not None:
            ids[name] = known["Id"]
    conditions = {service["ID"]: service.get("Condition", {}) for service in services}
    return ObservedStack(
        services=by_name,
        network_ids=ids,
        secrets=secrets,
        configs=configs,
        given_up=frozenset(key for key in conditions if conditions[key].get("IsGivenUp")),
        resumable=frozenset(key for key in conditions if conditions[key].get("CanResume")),
        completed=frozenset(
            key for key in conditions if conditions[key].get("Phase") == "completed"
        ),
        own_networks=frozenset(network["Name"] for network in networks),
        unchangeable=(
            *local,
            *other_networks(wanted.networks, networks),
            *other_modes(wanted.services, services),
        ),
        other_volumes=tuple(other_volumes(wanted.services, volumes)),
        changed_policies=changed_policies(wanted.networks, networks),
        unfilled=tuple(
            fill
            for fill in wanted.first_fills
            if not any(_has_data(one) for one in volumes if one["Name"] == fill.volume)
        ),
    )


def _refuse_other_storage(wanted: StackSpec, services: Iterable[Service]) -> None:
    """Check that no other deployment has placed data since the project's paths were decided.

    Raises:
        StackError: a service has a volume or path that `wanted` knows nothing of.
    """
    if wanted.seen_storage is None:
        return
    known = wanted.seen_storage | {mount.get("Source", "") for mount in _mounts(wanted.services)}
    running = _mounts(service["Spec"] for service in services)
    if new := {mount.get("Source", "") for mount in running} - known:
        text = f"another deployment has mounted {max(new)} meanwhile, and nothing was changed"
        raise StackError(f"{text}: deploy again to use its data")


def _combined_error(wanted: StackSpec, unusable: list[_Unusable]) -> StackError:
    """Return the first error, with a message that names every object at its line in the files."""
    lines = [refusal_of(wanted, item.kind, item.name, "", str(item.error)) for item in unusable]
    first = unusable[0].error
    first.args = ("\n".join(lines),)
    return first


def _has_data(volume: Json) -> bool:
    """Whether a listed volume counts as existing, so that it needs no first copy of its path.

    It does not if it is an old copy that a move has left, if only its node has been chosen so far,
    or if its first copy is unfinished.
    """
    if volume.get("Hold") == BEING_FILLED or volume["Use"] == "copy":
        return False
    if "Labels" not in volume:  # its node does not report it
        return bool(volume["IsMissing"] or volume.get("NodeState"))
    is_home = volume["Use"] == "data" or "IsHome" in volume
    return is_home or FIRST_FILL_LABEL not in volume["Labels"]


@contextlib.contextmanager
def _collecting_unusable(unusable: list[_Unusable], kind: str, name: str) -> Iterator[None]:
    """Add a missing object, or one forbidden to the token, to `unusable` instead of raising."""
    try:
        yield
    except (MissingObject, EngineError) as error:
        if isinstance(error, EngineError) and error.status != HTTPStatus.FORBIDDEN:
            raise
        unusable.append(_Unusable(kind, name, error))


def _volumes(client: EngineClient, wanted: StackSpec) -> list[Json]:
    """Return the volumes of all nodes, if the stack has any and the server knows them."""
    if wanted.first_fills:  # an error must not pass for their volumes being missing
        return list(client.volumes()["Volumes"])
    if any(volume_mounts(wanted.services)):
        with contextlib.suppress(EngineError):
            return list(client.volumes()["Volumes"])
    return []


def _mounts(specs: Iterable[Json]) -> Iterator[Json]:
    for spec in specs:
        yield from mounts_of(spec)


def adopt(client: EngineClient, wanted: StackSpec, observed: ObservedStack) -> ObservedStack:
    """Label secrets that other clients created, if they have the same content as the file.

    The content cannot be read, but the cluster rejects an update that would change it.

    Returns `observed` with the new labels. A secret with other content gets the digest "other"
    there, but not in the cluster, so that the plan makes a new version of it.

    Raises:
        EngineError: the API refused for another reason.
    """
    known = dict(observed.secrets)
    for request in wanted.secrets:
        item = known.get(request["Name"])
        if item is None or file_versions.has_known_content(item) or "Data" not in request:
            continue
        labels = {**request["Labels"], CONTENT_LABEL: file_versions.digest_of(request)}
        body = {**request, "Labels": labels}
        try:
            client.update_file("secret", item["ID"], item["Version"]["Index"], body)
            known[request["Name"]] = client.file("secret", item["ID"])
        except EngineError as error:
            if ONLY_LABELS not in str(error):
                raise
            spec = {**item["Spec"], "Labels": {**labels, CONTENT_LABEL: "other"}}
            known[request["Name"]] = {**item, "Spec": spec}
    return msgspec.structs.replace(observed, secrets=known)


def _files(
    kind: FileKind, client: EngineClient, wanted: StackSpec, unusable: list[_Unusable]
) -> dict[str, Named]:
    """Read secrets or configs: the stack's, others with a name that it wants, and external ones."""
    found = {item["Spec"]["Name"]: item for item in _labelled_files(kind, client, wanted)}
    for name in _external_files(kind, wanted):
        with _collecting_unusable(unusable, kind, name):
            try:
                found[name] = client.file(kind, name)
            except NotFound:
                raise MissingObject(
                    f"{kind} {name} is declared external and does not exist: create it"
                ) from None
    for name in _own_files(kind, wanted):
        if name in found:
            continue
        with _collecting_unusable(unusable, kind, name), contextlib.suppress(NotFound):
            current = client.file(kind, name)
            if current["Spec"]["Name"] == name:  # not found by a prefix of its ID
                found[name] = current
    return found


def _labelled_files(kind: FileKind, client: EngineClient, wanted: StackSpec) -> list[Named]:
    if kind == "secret" and any(archived_paths(one["Labels"]) for one in wanted.secrets):
        return secrets_with_checksums(client, wanted.name)
    return client.files(kind, {"label": stack_label(wanted.name)})


def _external_files(kind: FileKind, wanted: StackSpec) -> list[str]:
    external = wanted.external_secrets if kind == "secret" else wanted.external_configs
    return _used_among(external, kind, wanted)


def _own_files(kind: FileKind, wanted: StackSpec) -> list[str]:
    return [request["Name"] for request in (wanted.secrets if kind == "secret" else wanted.configs)]


def _used_among(names: Iterable[str], kind: str, wanted: StackSpec) -> list[str]:
    """Return the networks, secrets or configs that are needed, as not all services may be named."""
    used: set[str] = set()
    for task in (service["TaskTemplate"] for service in wanted.services):
        if kind == "network":
            used.update(attachment["Target"] for attachment in task["Networks"])
        else:
            references = task["ContainerSpec"].get(f"{kind.title()}s") or ()
            used.update(reference[f"{kind.title()}Name"] for reference in references)
    return [name for name in names if name in used]


def _external_network(client: EngineClient, name: str) -> str:
    found = client.network(name)
    if found is None:
        raise MissingObject(f"network {name} is declared external and does not exist: create it")
    if found.get("Scope") != "swarm":
        raise MissingObject(
            f"network {name} has scope {found.get('Scope')!r}: services need scope 'swarm': remove "
            f"it, then run 'stack network create --attachable {name}'"
        )
    return found["Id"]


def _shared_networks(
    stack: str, names: Collection[str], existing: Iterable[Network]
) -> dict[str, str]:
    """Return by name the IDs of those declared networks that a migration has made the cluster's."""
    shared = {}
    for network in existing:
        labels = network.get("Labels") or {}
        # A deploy token can label the networks of its own stack, so those do not count.
        is_of_cluster = network.get("Scope") == "swarm" and NAMESPACE_LABEL not in labels
        is_for_stack = stack in labels.get(SHARED_BY_LABEL, "").split()
        if network["Name"] in names and is_of_cluster and is_for_stack:
            shared[network["Name"]] = network["Id"]
    return shared


def _taken_names(missing: Collection[str], existing: Iterable[Network]) -> Iterator[_TakenName]:
    """Yield those names of the stack's `missing` networks that other networks have."""
    for found in existing:
        name = found["Name"]
        if name not in missing or is_predefined(name):
            continue
        text = (
            f"network {name} exists and belongs to no stack or another one: "
            "declare it external or give this one another name"
        )
        is_local = found.get("Scope") != "swarm"
        if is_local:
            text = taken_by_local_network(name, "the node that was asked")
        yield _TakenName(name, text, is_local, is_of_compose=bool(project_of(found)))


def _predefined(wanted: StackSpec) -> set[str]:
    """Return the networks that services join and the file does not declare, such as ``host``."""
    targets = {
        attachment["Target"]
        for service in wanted.services
        for attachment in service["TaskTemplate"]["Networks"]
    }
    own = {request["Name"] for request in wanted.networks}
    return targets - own - set(wanted.external_networks)
