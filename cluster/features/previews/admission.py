"""Keeps previews and other stacks apart, on every transaction that writes a service.

A preview owns the names that begin with its own name and an underscore, and all of that is deleted
with it. So its services may use nothing else, and no other service may use any of it. Domains need
no check here, as the reverse proxy gives each domain to one stack, and prefers an ordinary one.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.commands.files import FILE_KINDS, files_of_kind, references_to
from cluster.errors import FailedPrecondition
from cluster.model.ids import NetworkId
from cluster.model.networks.network import Network
from cluster.model.services.container import Mount
from cluster.model.services.resources import Resources
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.services.timetable import schedule_of
from cluster.model.spec_struct import Labels
from cluster.model.stack import stack_of
from cluster.model.tasks.hooks import extensions_of, runs_of
from cluster.model.tasks.volume_mounts import is_temporary, lasting_name, mounts_of
from cluster.model.volumes.mount_policy import policy_of
from cluster.model.volumes.volume import is_own
from cluster.rules.containers import CONTAINER
from cluster.rules.extensions import PLACE
from cluster.store.change import Created
from cluster.store.previews import being_removed, is_preview, preview_of, preview_owning
from cluster.store.state import Admission, ClusterState, Leaving, Writer
from stack.engine_api.backup_policy import DEFAULTS_LABEL, defaults_in
from stack.engine_api.extensions import routes_of
from stack.engine_api.node_access import has_sockets, node_access
from stack.engine_api.proxy import WILDCARD
from stack.engine_api.well_known import NAMESPACE_LABEL

KEPT_DOMAINS: Final = 250
"""A preview remembers so many of the domains that it has had, to remove their certificates."""

_NO_NETWORK: Final = "none"
_LEAVE_IT_OUT: Final = "leave that out, as `stack deploy --preview` does or asks for"


class _Use(NamedTuple):
    """Something with a name that a container uses, and the member of the spec that says so."""

    kind: str
    name: str
    place: str


def check_service(tx: Writer, spec: ServiceSpec, _: Leaving) -> None:
    """Refuse a service by which a preview would share something with another stack.

    Raises:
        FailedPrecondition: it would, or its preview has ended.
    """
    state = tx.state
    if not state.stacks.count("preview", ""):
        return
    stack = stack_of(spec.labels)
    _check_object(state, "service", spec.name, spec.labels)
    is_of_preview = is_preview(state, stack)
    for run in runs_of(spec):
        for use in _uses(state, run.spec):
            owner = preview_owning(state, use.name)
            if is_of_preview and owner != stack:
                raise _refusal(stack, f"use {use.kind} {use.name}, which is not its own", use.place)
            if owner and owner != stack:
                raise _taken(use.kind, use.name, owner).at(use.place)
        if is_of_preview:
            _check_settings(stack, run.spec)


def check_request(tx: Writer) -> None:
    """Check the new objects of a request, and remember the domains of previews.

    Raises:
        FailedPrecondition: an object has the name of a preview but not its label, or the reverse.
    """
    if not tx.state.stacks.count("preview", ""):
        return
    for change in tx.changes:
        item = change.item
        if isinstance(item, Network | Secret | Config) and isinstance(change, Created):
            _check_object(tx.state, type(item).__name__.lower(), item.spec.name, item.spec.labels)
        elif isinstance(item, Service):
            _remember_domains(tx, item.spec)


ADMISSION: Final = Admission(check=check_service, on_write=check_request)


def _check_object(state: ClusterState, kind: str, name: str, labels: Labels | None) -> None:
    """Check that name and label agree on whether an object is a preview's."""
    stack = stack_of(labels)
    owner = preview_owning(state, name)
    preview = preview_of(state, stack)
    if preview is not None and preview.has_ended:
        raise being_removed(stack)
    if preview is not None and owner != stack:
        raise _refusal(
            stack, f"have {kind} {name}, whose name does not begin with {stack}_", "Name"
        )
    if owner and owner != stack:
        raise _taken(kind, name, owner).at("Name")


def _uses(state: ClusterState, spec: ServiceSpec) -> Iterator[_Use]:
    """Yield the volumes, networks, secrets and configs of a container."""
    template = spec.task_template
    for number, mount in enumerate(mounts_of(template)):
        if mount.type == "volume" and mount.source:
            yield _Use("volume", _volume_name(mount, spec), f"{CONTAINER}.Mounts[{number}]")
    for number, attachment in enumerate(template.networks):
        network = state.network(NetworkId(attachment.target))
        name = attachment.target if network is None else network.spec.name
        if name != _NO_NETWORK:
            yield _Use("network", name, f"TaskTemplate.Networks[{number}].Target")
    for kind in FILE_KINDS:
        for number, reference in enumerate(references_to(kind, template.container)):
            file = files_of_kind(state, kind).get(reference.file_id)
            name = reference.name if file is None else file.spec.name
            yield _Use(kind, name, f"{CONTAINER}.{kind.title()}s[{number}]")


def _volume_name(mount: Mount, spec: ServiceSpec) -> str:
    """Return the name of a mount's volume, or its template if it differs for each node or task."""
    found = lasting_name(
        mount.source, slot=1, service_id="id", service_name=spec.name, labels=spec.labels
    )
    return mount.source if found is None else found.name


def _check_settings(stack: str, spec: ServiceSpec) -> None:
    """Refuse what reaches beyond a preview, would outlive it, or makes other stacks wait."""
    template = spec.task_template
    if spec.ports:
        raise _refusal(stack, "publish a port", "EndpointSpec.Ports[0]")
    if any(route.name.startswith(WILDCARD) for route in routes_of(spec.labels)):
        raise _refusal(stack, "have a wildcard domain", "Labels")
    if schedule_of(spec.labels) is not None:
        raise _refusal(stack, "have a schedule", "Labels")
    if template.resources and template.resources.reservations not in (None, Resources()):
        what = "reserve CPUs, memory or generic resources"
        raise _refusal(stack, what, "TaskTemplate.Resources.Reservations")
    for access in node_access(extensions_of(template).container):
        what = f"share {access.shared} through {access.key}"
        raise _refusal(stack, what, f"{PLACE}.container.{access.key}")
    if defaults_in(spec.labels).is_wanted:
        raise _refusal(stack, "back up anonymous volumes", f"Labels.{DEFAULTS_LABEL}")
    for number, mount in enumerate(mounts_of(template)):
        if problem := _problem_of_mount(stack, mount):
            raise _refusal(stack, problem, f"{CONTAINER}.Mounts[{number}]")


def _problem_of_mount(stack: str, mount: Mount) -> str:
    """Return what a preview would do with a mount and may not, "" if there is nothing."""
    if mount.type == "bind" and not mount.read_only:
        return f"write to the host's {mount.source}"
    if mount.type == "bind" and has_sockets(mount.source):
        return f"reach the host's sockets through {mount.source}"
    if mount.type != "volume":
        return ""
    options = mount.volume_options
    driver = options.driver_config if options is not None else None
    if driver is not None and not is_own(driver.name, driver.options) and not is_temporary(mount):
        return f"keep volume {mount.source} behind a driver or device"
    if policy_of(mount).is_wanted:
        return f"back up volume {mount.source}"
    if mount.source and stack_of(options.labels if options is not None else None) != stack:
        return f"use volume {mount.source} without the label {NAMESPACE_LABEL}={stack}"
    return ""


def _remember_domains(tx: Writer, spec: ServiceSpec) -> None:
    stack = tx.state.stack_by_name(stack_of(spec.labels))
    if stack is None or stack.preview is None:
        return
    names = (*stack.preview.domains, *(route.name for route in routes_of(spec.labels)))
    domains = tuple(dict.fromkeys(names))[-KEPT_DOMAINS:]
    tx.update(replace(stack, preview=replace(stack.preview, domains=domains)))


def _refusal(stack: str, what: str, place: str) -> FailedPrecondition:
    error = FailedPrecondition(f"preview {stack} may not {what}", _LEAVE_IT_OUT)
    return error.at(place).naming_no_others()


def _taken(kind: str, name: str, owner: str) -> FailedPrecondition:
    rest = f"preview {owner}, and would be deleted with it: choose another name, or remove that"
    return FailedPrecondition.conflict("preview", f"{kind} {name} belongs to", rest)
