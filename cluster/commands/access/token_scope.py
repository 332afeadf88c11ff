"""Limits a deploy token to its stacks.

Requests of a token read a state that contains only what the token may see (`visible`), so that no
handler can show more. Writes are checked by their changes before these are committed
(`check_changes`), whichever request made them. `token_policy` checks the settings of services,
`token_quota` the size of the stacks, and `image_scope` decides which stacks may use a pushed image.
"""

import functools
from typing import Final

from msgspec.structs import replace

from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.preview_tokens import check_memory_limit, for_changes, narrowed
from cluster.commands.access.token_policy import check_permissions
from cluster.commands.access.tokens import remote_key
from cluster.commands.files import FILE_KINDS, files_of_kind, references_to
from cluster.errors import ClusterError, Obstacle, PermissionDenied
from cluster.model.audit import AuditEntry
from cluster.model.cluster import Cluster
from cluster.model.ids import NetworkId
from cluster.model.images.image_origin import registry_host
from cluster.model.networks.network import Network
from cluster.model.nodes.node import Node
from cluster.model.services.secrets_configs import Config, Secret
from cluster.model.services.service import Service, ServiceSpec
from cluster.model.spec_struct import Labels
from cluster.model.stack import Stack, StackRevision, plain_name, stack_of
from cluster.model.tasks.hooks import Run, runs_of
from cluster.model.tasks.task import Task
from cluster.model.token import PORT, VOLUME, DeployToken, is_narrow
from cluster.orchestrator.update_failures import is_paused
from cluster.rules.containers import CONTAINER
from cluster.rules.extensions import PLACE
from cluster.store.change import Change, Created, Deleted, StoredObject
from cluster.store.proxy import stored_directories
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction
from stack.engine_api.extensions import dependencies_of
from stack.engine_api.well_known import PREDEFINED_NETWORKS, TOKEN_PORT

_CHANGED_WITH_PATHS = (
    *("meta", "path_homes", "project_paths", "data_images", "stored_format", "format_reason"),
)
_OUTSIDE: Final = "outside the stacks of the deploy token"

WEB_PORTS: Final = (80, 443)
"""The TCP ports that the reverse proxy publishes."""


def visible(state: ClusterState, token: DeployToken) -> ClusterState:
    """Return the part of the state that a token may see.

    That is the objects of its stacks, the networks it may use, and the nodes; for a read-only token
    the whole state, of which the API leaves out values and contents.
    """
    if token.is_read_only:
        return state
    empty = ClusterState(admission=state.admission)
    return empty.preview(map(Created, visible_objects(state, token)), state.revision)


def visible_objects(state: ClusterState, token: DeployToken) -> list[StoredObject]:
    """Return the objects that a deploy token may see."""
    token = narrowed(token, state)
    covers = functools.cache(token.covers)
    found: list[StoredObject] = list(state.nodes)
    found += [n for n in state.networks if _may_use(n, token)]
    for item in (*state.services, *state.secrets, *state.configs):
        if covers(stack_of(item.spec.labels)):
            found.append(item)
    found += [task for task in state.tasks if covers(stack_of_task(state, task))]
    found += [stack for stack in state.stacks if covers(plain_name(stack.name))]
    found += [one for one in state.revisions if covers(plain_name(one.stack))]
    return found


def without_others(state: ClusterState, token: DeployToken) -> ClusterState:
    """Return the state as if there were no other stacks, to repeat refused work on it.

    An error that the work raises there says nothing of others, not even whether they exist.
    """
    objects = (
        _without_owners(item, token) if isinstance(item, Node) else item
        for item in visible_objects(state, token)
    )
    own = ClusterState(admission=state.admission).preview(map(Created, objects), state.revision)
    return replace(own, clusters=state.clusters)


def _without_owners(node: Node, token: DeployToken) -> Node:
    """Return a node whose volumes do not say which other stacks they were made for."""
    if node.volumes is None:
        return node
    volumes = []
    for volume in node.volumes:
        stack = stack_of(volume.labels)
        is_of_other = bool(stack) and not token.covers(stack)
        volumes.append(replace(volume, labels={}) if is_of_other else volume)
    return replace(node, volumes=tuple(volumes))


def anonymous(error: ClusterError) -> str:
    """Return what a token may read of an error that only other stacks cause.

    An error that does not say whose objects it names may name any, so none of its text is shown.
    """
    if error.names_no_others:
        return str(error)
    if error.obstacle is None:
        return (
            f"{error.prefix}the request conflicts with something {_OUTSIDE}: ask an administrator"
        )
    kind, lead = error.obstacle
    return f"{error.prefix}{lead} a {kind} {_OUTSIDE}: choose another one, or ask an administrator"


def check_changes(tx: Transaction, before: ClusterState, token: DeployToken) -> None:
    """Check what a token's request has changed since the state `before`.

    Raises:
        PermissionDenied: an object belongs or belonged to another stack, has a name that does not
            begin with its stack's, or uses a setting that the token does not permit.
    """
    others = OtherStacks(tx.state, token)
    for change in tx.changes:
        check_change(change, tx.state, before, token, others)


def check_change(
    change: Change,
    state: ClusterState,
    before: ClusterState,
    token: DeployToken,
    others: OtherStacks,
) -> None:
    """Check one of the changes that have led from `before` to `state`, as `check_changes` does."""
    token = for_changes(token, before, state)
    former: StoredObject | None = before.table_of(change.item).get(change.item.id)
    for item in (former, change.item):
        if item is not None:
            _check_owner(state, before, item, token)
    if isinstance(change.item, Task):
        _check_task(change.item, state, token, others)
    if isinstance(change, Deleted) or not isinstance(change.item, Service):
        return
    spec = change.item.spec
    if isinstance(former, Service):
        _check_login(former, change.item, token)
        if former.spec == spec and not _starts_new_tasks(former, change.item):
            return
    check_service(token, state, spec, others)


def check_service(
    token: DeployToken, state: ClusterState, spec: ServiceSpec, others: OtherStacks | None = None
) -> None:
    """Check that a token may deploy a service: the settings of all that it runs, and what they use.

    `state` is the whole one; `others` are those of this state, if several services are checked.

    Raises:
        PermissionDenied: it may not.
    """
    others = others or OtherStacks(state, token)
    for number, run in enumerate(runs_of(spec)):
        try:
            check_permissions(token, run)
            check_memory_limit(token, run)
            _check_uses_only_own(state, run, token, others)
            _check_reserved_ports(state, run, token)
        except PermissionDenied as error:
            if number:  # the service's own container comes first, and then its steps
                error.at(f"{PLACE}.pre_start[{number - 1}]: {error.place}")
            raise


def check_own(token: DeployToken, kind: str, name: str, labels: Labels | None) -> None:
    """Check by label and name that an object belongs to a stack of the token.

    Raises:
        PermissionDenied: it does not.
    """
    stack = stack_of(labels)
    if not token.covers(stack):
        where = f"of stack {stack}" if stack else "of no stack"
        raise denied(token, f"make or change {kind} {name} {where}")
    if not name.startswith(f"{stack}_"):
        remedy = f"its name has to begin with {stack}_ (leave `name:` out of the file)"
        if kind == "network":
            remedy += "; to join one that stacks share, the token needs --network"
        raise denied(token, f"make or change {kind} {name} of stack {stack}", remedy).at("Name")


def check_container_name(token: DeployToken, name: str, labels: Labels | None) -> None:
    """Check that a one-off task is named after its stack, as others find it by that name.

    Raises:
        PermissionDenied: it has a name, and that begins otherwise.
    """
    prefix = f"{stack_of(labels)}_"
    if name and not name.startswith(prefix):
        raise denied(token, f"name a container {name}", f"the name has to begin with {prefix}")


def denied(token: DeployToken, what: str, way_out: str = "") -> PermissionDenied:
    """Return an error that names the denied operation and a way out."""
    if token.is_read_only:
        return PermissionDenied(
            f"token {token.name} is read-only, and may not {what}: "
            "use another one, or ask an administrator"
        )
    stacks = ", ".join(token.stacks)
    hint = way_out or "use a token that names it, or ask an administrator"
    if token.previews is not None:
        stacks = f"previews named {stacks}"
        hint = way_out or "use --preview with such a name that no other stack has"
    return PermissionDenied(
        f"deploy token {token.name} may only deploy {stacks}, and may not {what}: {hint}"
    )


def _check_owner(
    state: ClusterState, before: ClusterState, item: StoredObject, token: DeployToken
) -> None:
    """Raise `PermissionDenied` unless the token may create, change or delete this object."""
    if isinstance(item, Service | Network | Secret | Config):
        kind = type(item).__name__.lower()
        name = item.spec.name
        check_own(token, kind, name, item.spec.labels)
        if isinstance(item, Network) and (
            item.spec.ingress or item.spec.driver not in {"", "overlay"}
        ):
            raise denied(token, f"make network {name}", "it has to be a plain overlay network")
    elif isinstance(item, Task):
        known = before if before.service(item.service_id) else state
        if not token.covers(stack_of_task(known, item)):
            raise denied(token, f"change tasks of service {item.service_id}")
    elif isinstance(item, Stack | StackRevision):
        name = plain_name(item.name if isinstance(item, Stack) else item.stack)
        if not token.covers(name):
            raise denied(token, f"deploy stack {name}")
    elif isinstance(item, AuditEntry):
        return  # handlers record what a token does outside the state, and old entries make room
    elif not (isinstance(item, Cluster) and _has_only_own_paths(before.cluster, item, token)):
        raise denied(token, f"change a {type(item).__name__.lower()}")


def _check_task(task: Task, state: ClusterState, token: DeployToken, others: OtherStacks) -> None:
    """Check that a token restarts, runs or sets the stop timeout of only what it may deploy."""
    if task.is_restarted or task.one_off or task.stop_timeout:
        service = state.service_of(task)
        if service is not None:
            check_service(token, state, service.spec, others)
    if task.one_off and task.is_wanted:
        check_container_name(token, task.one_off.name, task.service_labels)


def _has_only_own_paths(former: Cluster | None, cluster: Cluster, token: DeployToken) -> bool:
    """Whether only the stored format has risen, or the token's stacks have recorded paths.

    These are the only changes of the cluster object that a token may cause. Changing or removing a
    service records the nodes of its paths in `path_homes`. There and in `project_paths`, new
    records may evict the oldest records of any stack. A removal also records the service's image in
    `data_images`. The stored format rises with the first object that needs it.
    """
    if former is None or cluster is former:  # the object before a change is checked too
        return former is not None
    same = {name: getattr(former, name) for name in _CHANGED_WITH_PATHS}
    is_rest_same = replace(cluster, **same) == former
    has_own_homes = _has_only_own_homes(former, cluster, token)
    new_images = {*cluster.data_images} - {*former.data_images}
    if not all(token.covers(one.stack) for one in new_images):
        return False
    return is_rest_same and has_own_homes and _has_only_own_records(former, cluster, token)


def _has_only_own_homes(former: Cluster, cluster: Cluster, token: DeployToken) -> bool:
    """Whether all added `path_homes` are the token's; none may be dropped unless one is added."""
    added = {*cluster.path_homes} - {*former.path_homes}
    if not added:
        return cluster.path_homes == former.path_homes
    return all(token.covers(one.stack) for one in added)


def _has_only_own_records(former: Cluster, cluster: Cluster, token: DeployToken) -> bool:
    """Whether only the token's stacks have new or changed records in `project_paths`.

    The records of other stacks may be dropped, but only together with a change of the token's own.
    """
    before = former.project_paths
    after = cluster.project_paths
    written = {stack for stack, records in after.items() if records != before.get(stack)}
    dropped = before.keys() - after.keys()
    has_written_own = any(map(token.covers, written | dropped))
    return all(map(token.covers, written)) and (has_written_own or not dropped)


def _starts_new_tasks(former: Service, service: Service) -> bool:
    """Whether an update that was paused goes on, or a run begins, and so makes new tasks."""
    if former.job_iteration != service.job_iteration:
        return True
    return is_paused(former.update_status) and not is_paused(service.update_status)


def _check_uses_only_own(
    state: ClusterState, run: Run, token: DeployToken, others: OtherStacks
) -> None:
    """Check that a container of a service uses nothing of another stack."""
    for name in dependencies_of(run.spec.labels):
        if not others.may_depend(name):
            what = f"let {run.name} depend on service {name}"
            way_out = "it is outside the token's stacks; leave it out of depends_on"
            raise denied(token, what, way_out).at(f"{PLACE}.depends_on").naming_no_others()
    template = run.spec.task_template
    for number, attachment in enumerate(template.networks):
        if attachment.target in PREDEFINED_NETWORKS:
            continue  # checked by `token_policy`
        network = state.network(NetworkId(attachment.target))
        if network is None or not _may_use(network, token):
            name = network.spec.name if network else attachment.target
            raise denied(
                token,
                f"join {run.name} to network {name}",
                f"ask an administrator for a token with --network {name}",
            ).at(f"TaskTemplate.Networks[{number}].Target")
    container = template.container
    if "volumes" not in token.allowed:
        _check_volumes(run, token, others)
    for kind in FILE_KINDS:
        for number, one in enumerate(references_to(kind, container)):
            file = files_of_kind(state, kind).get(one.file_id)
            if file is None or not token.covers(stack_of(file.spec.labels)):
                raise denied(
                    token,
                    f"give {kind} {one.name} to {run.name}",
                    f"it is outside the token's stacks; define the {kind} in the file",
                ).at(f"{CONTAINER}.{kind.title()}s[{number}]")


def _check_volumes(run: Run, token: DeployToken, others: OtherStacks) -> None:
    """Check that a container mounts no volume of another stack, and none kept by a recovery."""
    for number, mount in enumerate(run.spec.task_template.container.mounts):
        reason = others.why_not_given(mount.source) if mount.type == "volume" else ""
        if not reason or VOLUME + mount.source in token.allowed:
            continue
        what = f"give volume {mount.source} to {run.name}"
        permission = VOLUME + mount.source if is_narrow(VOLUME + mount.source) else "volumes"
        way_out = (
            f"choose another name, or ask an administrator for a token with --allow {permission}"
        )
        error = denied(token, what, f"{reason}; {way_out}").at(f"{CONTAINER}.Mounts[{number}]")
        if not others.owner_of_volume(mount.source):
            raise error.naming_no_others()
        error.obstacle = Obstacle("stack", str(denied(token, what, "it belongs to")))
        raise error


def _check_reserved_ports(state: ClusterState, run: Run, token: DeployToken) -> None:
    """Refuse the ports of the reverse proxy and of remote tokens, even while nothing listens."""
    if "ports" in token.allowed:
        return
    for number, port in enumerate(run.spec.ports):
        permission = f"{PORT}{port.published_port}"
        if permission in token.allowed:
            continue
        is_web_port = port.published_port in WEB_PORTS and port.protocol != "udp"
        if port.published_port == TOKEN_PORT and remote_key(state):
            what = f"give {run.name} port {TOKEN_PORT}, which is reserved for remote tokens"
            way_out = "publish another one"
        elif is_web_port and stored_directories(state):
            what = f"give {run.name} port {port.published_port}, which is the reverse proxy's"
            way_out = (
                f"use x-stack.http, or ask an administrator for a token with --allow {permission}"
            )
        else:
            continue
        raise denied(token, what, way_out).at(f"EndpointSpec.Ports[{number}]").naming_no_others()


def _check_login(former: Service, service: Service, token: DeployToken) -> None:
    """Check that a stored registry login is only sent to the registry that it was stored for."""
    login = service.registry_auth
    given = {
        (former.registry_auth, registry_of(former.spec)),
        (former.previous_registry_auth, registry_of(former.previous_spec)),
    }
    known = {registry for auth, registry in given if auth == login}
    if login is not None and known and registry_of(service.spec) not in known:
        raise denied(
            token,
            f"use the stored registry login of service {service.spec.name} for "
            f"{registry_of(service.spec)}",
            "send the login for that registry (--with-registry-auth)",
        )


def registry_of(spec: ServiceSpec | None) -> str:
    """Return the registry that a service's image comes from, "" for no image."""
    return registry_host(spec.image) if spec and spec.image else ""


def _may_use(network: Network, token: DeployToken) -> bool:
    return (
        token.covers(stack_of(network.spec.labels))
        or network.spec.ingress
        or network.spec.name in token.networks
    )


def stack_of_task(state: ClusterState, task: Task) -> str:
    """Return the stack of a task, "" for none; its service may be gone."""
    service = state.service(task.service_id)
    return stack_of(task.service_labels if service is None else service.spec.labels)
