"""Handles requests for the backups of a stack's revisions: before a deployment, and rollbacks.

A rollback with data is one job, which `leader.rollbacks` and `rules.data_rollbacks` describe.

Deploy tokens may send all these requests, but only for volumes of their own stacks. The handlers
read the whole state, so they check that before an error could name a volume's node or another
service.
"""

import contextlib
from collections.abc import Iterable
from functools import partial

from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.stacks import RollbackRequest
from cluster.api.query import lenient_flag, read_number
from cluster.api.request import ApiRequest
from cluster.api.routes.stacks import rollback_work
from cluster.api.routing import Routes
from cluster.commands.access.name_owners import OtherStacks
from cluster.commands.access.token_scope import denied
from cluster.commands.deployments.leases import check_lease, held_lease
from cluster.commands.deployments.rollbacks import find_revision
from cluster.commands.stack_revisions import has_services, record_revision
from cluster.errors import RUN_AGAIN, FailedPrecondition, PermissionDenied, Unavailable
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.leader.rollbacks import RollbackOrder
from cluster.features.backups.rules import data_rollbacks, deployments
from cluster.features.backups.rules.data_rollbacks import Target
from cluster.features.backups.rules.groups import group_of, volumes_in
from cluster.features.volumes.routes import job_begun
from cluster.model.spec_struct import SpecStruct
from cluster.model.stack import StackRevision
from cluster.model.volumes.backup_pin import Occasion
from cluster.runtime.computation import compute
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

ROUTES = Routes()


class _BackupRequest(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The sources of the mounts whose volumes are backed up, and the token of the lease."""

    volumes: tuple[str, ...] = ()
    optional: tuple[str, ...] = ()  # no deployed service asks for their backups yet
    declined: tuple[str, ...] = ()  # the new files say ``backups: 0``
    images: tuple[str, ...] = ()  # of the new files
    lease: str = ""


class _RollbackRequest(RollbackRequest, frozen=True, kw_only=True, gc=False):
    """A rollback with data."""

    backup: str = ""  # the ID in the plan that the user has confirmed
    no_backup: bool = False  # of the present data
    partial: bool = False  # volumes without a backup of the revision may stay as they are


@ROUTES.add("GET", "/stacks/{name}/backups", tokens="stack")
async def list_default_volumes(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Name the volumes that the default policy backs up before a deployment."""
    state = api.node.store().view()
    names = await compute(partial(_own_default_volumes, api, state, request.parameter("name")))
    return json_response({"Default": names})


@ROUTES.add("POST", "/stacks/{name}/backups", audit="backup run", tokens="stack")
async def back_up_stack(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to back up volumes before a deployment; the job has no ID if none has data yet."""
    control = api.node.leading_part(BackupControl)
    stack = request.parameter("name")
    wanted = await request.decoded(decode_body, _BackupRequest)
    state = _leased_state(api, stack, wanted.lease)
    with_data = partial(_own_volumes_with_data, api, state, stack)
    anonymous = await compute(partial(deployments.protected_by_defaults, state, stack))
    required = await compute(partial(with_data, (*wanted.volumes, *anonymous)))
    optional = await compute(partial(with_data, wanted.optional))
    defaults = await compute(partial(_own_default_volumes, api, state, stack, wanted.declined))
    if not has_services(state, stack):
        if deployments.has_run_images(state, stack, wanted.images):
            defaults = []
        return await _back_up_removed(api, state, stack, required, optional, defaults)
    passed_over = [name for name in optional if name not in defaults]
    more = {"PassedOver": passed_over} if passed_over else {}
    if not required and not defaults:
        return json_response({"ID": "", **more})
    volumes = await compute(partial(deployments.release_volumes, state, required, defaults))
    revision = await _recorded_present(api, stack, wanted.lease)
    state = api.node.store().view()
    occasion: Occasion = "retry" if deployments.is_retry(state, stack) else "deploy"
    job_id = control.back_up_revision(revision, volumes, occasion, api.new_id(), api.caller.token)
    names = volumes_in(volumes.groups)
    return await job_begun(api, job_id, names, None, {**more, "Volumes": list(names)})


@ROUTES.add("GET", "/stacks/{name}/data-rollback", tokens="stack")
async def plan_data_rollback(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what a rollback with data to ``revision`` would restore, and which writes it loses."""
    stack = request.parameter("name")
    number = read_number("revision", request.query.get("revision", "0"), "a number")
    state = api.node.store().view()
    target = _own_target(api, state, stack, number)
    if not lenient_flag(request.query, "partial"):
        data_rollbacks.check_is_whole(state, target)
    plan = data_rollbacks.plan_revision(state, target)
    consequences = data_rollbacks.consequences(state, stack, target, api.clock.now())
    consequences += await api.node.leading_part(BackupControl).restores.room.check(plan)
    return json_response(
        {
            "Revision": target.revision.number,
            "Backup": target.pin.id,
            "Volumes": sorted(target.pin.moments),
            "Undo": data_rollbacks.undo_state(state, stack, target),
            "Consequences": consequences,
            "HasJob": True,  # The client of 0.7.0 reads this.
        }
    )


@ROUTES.add("POST", "/stacks/{name}/data-rollback/job", audit="stack rollback", tokens="stack")
async def roll_back_with_data(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin a rollback with data. It outlasts its client."""
    control = api.node.leading_part(BackupControl)
    store = api.store
    stack = request.parameter("name")
    wanted = await request.decoded(decode_body, _RollbackRequest)
    state = _leased_state(api, stack, wanted.lease)
    target = _confirmed_target(api, state, stack, wanted)
    data_rollbacks.parts_of(state, target.pin)  # refuses what cannot be restored now
    warnings: list[str] = []

    def switch(tx: Transaction) -> None:
        # The client may be gone by now, and a second run of its command may hold the lease.
        lease = held_lease(tx.state.stack_by_name(stack), tx.now)
        asked = replace(wanted, revision=target.revision.number, lease=lease.token if lease else "")
        warnings[:] = rollback_work(api, stack, asked)(tx).warnings

    def record_present(tx: Transaction) -> StackRevision:
        check_lease(tx, stack, wanted.lease)
        return data_rollbacks.revision_to_leave(tx, stack, api.new_id)

    await store.rehearse(switch)
    left = await store.update(record_present)
    undo_state = data_rollbacks.undo_state(state, stack, target)
    if wanted.no_backup and undo_state == "needed":
        undo_state = "impossible"
    order = RollbackOrder(target, left, switch, store, undo_state)
    more = {"Warnings": list(warnings), "Undo": order.undo}
    job_id = control.rollbacks.begin(order, api.caller.token)
    return await job_begun(api, job_id, target.pin.moments, None, more)


async def _back_up_removed(
    api: RequestContext,
    state: ClusterState,
    stack: str,
    required: list[str],
    optional: list[str],
    defaults: list[str],
) -> web.StreamResponse:
    """Begin to back up the data that a stack has left, before it is deployed again."""
    left = await compute(partial(deployments.left_by_stack, state, stack, optional))
    _check_own(api, state, left)
    names = sorted({*required, *left})
    defaults = [name for name in defaults if name not in names]
    passed_over = [name for name in optional if name not in names]
    more = {"PassedOver": passed_over} if passed_over else {}
    if not names and not defaults:
        return json_response({"ID": "", **more})
    control = api.node.leading_part(BackupControl)
    try:
        job_id = control.back_up_removed(stack, names, required, defaults, api.caller.token)
    except FailedPrecondition:  # another job has the volumes
        if required:
            raise
        return json_response({"ID": "", "PassedOver": optional})
    names = sorted((*names, *defaults))
    return await job_begun(api, job_id, names, None, {**more, "Volumes": names})


async def _recorded_present(api: RequestContext, stack: str, lease: str) -> StackRevision:
    """Return the revision that has the present state of a stack, and make it if necessary."""

    def record(tx: Transaction) -> int:
        check_lease(tx, stack, lease)
        return record_revision(tx, stack, api.new_id, message="as it was found", author="")

    number = await api.store.update(record)
    return find_revision(api.node.store().view(), stack, number)


def _confirmed_target(
    api: RequestContext, state: ClusterState, stack: str, wanted: _RollbackRequest
) -> Target:
    """Return the target of the plan that the user has confirmed."""
    target = _own_target(api, state, stack, wanted.revision)
    if target.pin.id != wanted.backup:
        raise Unavailable(f"stack {stack} was deployed meanwhile", RUN_AGAIN)
    if not wanted.partial:
        data_rollbacks.check_is_whole(state, target)
    return target


def _leased_state(api: RequestContext, stack: str, lease: str) -> ClusterState:
    """Return the leader's whole state, unless another client holds the stack's lease."""
    state = api.node.store().view()
    check_lease(Transaction(state, api.clock.now()), stack, lease)
    return state


def _own_volumes_with_data(
    api: RequestContext, state: ClusterState, stack: str, sources: tuple[str, ...]
) -> list[str]:
    """Return the volumes behind the sources of some mounts that have data to back up."""
    named = deployments.volumes_named(state, stack, sources)
    _check_own(api, state, named)
    return [name for name in named if deployments.has_data(state, name)]


def _own_default_volumes(
    api: RequestContext, state: ClusterState, stack: str, declined: tuple[str, ...] = ()
) -> list[str]:
    """Return the default volumes that the caller may back up; the others must not stop it."""
    left_out = deployments.volumes_named(state, stack, declined)
    names = []
    for name in deployments.default_volumes(state, stack):
        with contextlib.suppress(PermissionDenied):
            _check_own(api, state, [name])
            names.append(name)
    return [name for name in names if name not in left_out]


def _own_target(api: RequestContext, state: ClusterState, stack: str, number: int) -> Target:
    target = data_rollbacks.choose_target(state, stack, number, api.clock.now())
    _check_own(api, state, target.pin.moments)
    return target


def _check_own(api: RequestContext, state: ClusterState, names: Iterable[str]) -> None:
    """Check that a deploy token owns volumes, and all that are backed up together with them."""
    token = api.caller.token
    if token is None or not api.is_limited:
        return
    others = OtherStacks(state, token)
    for name in names:
        if not others.is_own_volume(name):
            raise denied(token, f"back up or restore volume {name}")
        group = group_of(state, name)
        if group is not None and not all(map(others.is_own_volume, group.names)):
            what = f"back up or restore volume {name}"
            raise denied(token, what, "it is backed up with a volume outside the token's stacks")
