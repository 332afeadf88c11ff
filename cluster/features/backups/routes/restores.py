"""Handles the requests to restore volumes. Each has a plan, which GET shows and POST carries out.

What decides the volumes that change is part of the path: a manager ignores a parameter that it does
not know, and would restore something else. All take ``no_backup``, with which the present data is
not kept, and ``allow_damaged``. With ``to``, lost volumes are restored on that node. With ``join``,
a request that is repeated while its restore runs gets the same job. With ``any_source``, lost
volumes whose newest backup is out of reach get an older or an off-site one (`lost_restores`).
"""

import hashlib
from functools import partial
from http import HTTPStatus

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import json_response
from cluster.api.query import lenient_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.lookup import find_node
from cluster.errors import RUN_AGAIN, FailedPrecondition, InvalidArgument, NotFound
from cluster.features.backups.leader.control import BackupControl
from cluster.features.backups.rules import lost_restores, other_volume, own_backups
from cluster.features.backups.rules.groups import volumes_in
from cluster.features.backups.rules.offsite import groups_with
from cluster.features.backups.rules.own_backups import WantedBackup
from cluster.features.backups.rules.restore_plan import (
    AtDestination,
    OnNode,
    RestoreOptions,
    RestorePlan,
)
from cluster.features.backups.rules.snapshot_restores import plan_snapshots
from cluster.features.backups.rules.undo import plan_undo
from cluster.features.volumes.asides import Aside
from cluster.features.volumes.routes import job_begun, named_node, record
from cluster.runtime.computation import compute

ROUTES = Routes()


@ROUTES.add("GET", "/stackyard/volumes/{name}/recovery")
@ROUTES.add("GET", "/stackyard/volumes/{name}/backups/{id}")
async def plan_recovery(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which backups a restore would take, by default the newest, and what that means."""
    return await _shown(api, await _plan_volumes(api, request))


@ROUTES.add("POST", "/stackyard/volumes/{name}/recover", audit="backup restore")
@ROUTES.add("POST", "/stackyard/volumes/{name}/backups/{id}/restore", audit="backup restore")
async def restore_backup(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to give volumes and their groups the backups of one moment; commas part the names."""
    return await _begun(api, request, await _plan_volumes(api, request))


@ROUTES.add("GET", "/stackyard/elsewhere/restore", audit=NOT_AUDITED)
async def plan_offsite_restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which off-site snapshots a restore would take, and what that means."""
    return await _shown(api, await _plan_offsite(api, request))


@ROUTES.add("POST", "/stackyard/elsewhere/restore", audit="backup restore --offsite")
async def restore_offsite(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to replace the data of ``volumes`` by the snapshot ``generation``, or the newest."""
    return await _begun(api, request, await _plan_offsite(api, request))


@ROUTES.add("GET", "/stackyard/stack-restores/{name}", audit=NOT_AUDITED)
async def plan_stack_restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which run a whole stack would go back to, and what that means."""
    return await _shown(api, await _plan_stack(api, request))


@ROUTES.add("POST", "/stackyard/stack-restores/{name}", audit="backup restore")
async def restore_stack(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to restore a stack to the run with the ``id`` or its last, on nodes or ``offsite``."""
    return await _begun(api, request, await _plan_stack(api, request))


@ROUTES.add("GET", "/stackyard/volumes/{name}/undo")
async def plan_undo_restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which data the undo of a restore would bring back."""
    return await _shown(
        api, plan_undo(api.store.view(), request.parameter("name"), _options(request))
    )


@ROUTES.add("POST", "/stackyard/volumes/{name}/undo", audit="backup restore --undo")
async def undo_restore(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to bring back the data that a restore has set aside."""
    plan = plan_undo(api.store.view(), request.parameter("name"), _options(request))
    return await _begun(api, request, plan)


@ROUTES.add("GET", "/stackyard/volumes/{name}/restore-to/{target}", audit=NOT_AUDITED)
async def plan_restore_to(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say which backup the target would get, and what that means.

    The backup is the one with the ``id`` or else the newest, on the node ``from`` or ``offsite``.
    ``node`` is the place for a target that is new or lost.
    """
    return await _shown(api, await _plan_other_volume(api, request))


@ROUTES.add(
    "POST", "/stackyard/volumes/{name}/restore-to/{target}", audit="backup restore --to-volume"
)
async def restore_to(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Begin to give the target the data of a backup; one that exists needs ``replace``."""
    plan = await _plan_other_volume(api, request)
    if other_volume.has_data(api.store.view(), plan) and not lenient_flag(request.query, "replace"):
        raise FailedPrecondition(
            f"volume {plan.parts[0].volume} exists, and its data would be replaced",
            "add --yes to replace it",
        )
    job_id = api.node.leading_part(BackupControl).restores.begin(plan)
    names = (request.parameter("name"), *plan.targets)
    return await job_begun(api, job_id, names, plan.parts[0].node)


async def _shown(api: RequestContext, plan: RestorePlan) -> web.Response:
    restores = api.node.leading_part(BackupControl).restores
    first = plan.parts[0]
    shown = {
        "Volumes": list(plan.targets),
        "Target": ", ".join(sorted({part.node.shown_name for part in plan.parts})),
        "TakenAt": rfc3339(first.taken_at) if first.taken_at else "",
        "ReplacesData": other_volume.has_data(api.store.view(), plan),
        "PassedOver": list(plan.passed_over),
        "Consequences": restores.consequences(plan) + await restores.room.check(plan),
        "AboutRest": list(plan.about_rest),
        "Choice": _choice_of(plan),
    }
    return json_response(shown)


async def _begun(api: RequestContext, request: ApiRequest, plan: RestorePlan) -> web.Response:
    if request.query.get("choice", _choice_of(plan)) != _choice_of(plan):
        raise FailedPrecondition(
            "the backups have changed meanwhile, so nothing was restored", RUN_AGAIN
        )
    purpose = ""
    if lenient_flag(request.query, "join"):
        places = sorted((part.volume, part.node.id) for part in plan.parts)
        purpose = f"restore {_choice_of(plan)} to {places} with {plan.options}"
    job_id = api.node.leading_part(BackupControl).restores.begin(plan, purpose)
    for part in plan.parts:
        await record(api, part.volume, "updated", part.node)
    return json_response({"ID": job_id}, status=HTTPStatus.CREATED)


def _choice_of(plan: RestorePlan) -> str:
    """Return a digest of a plan's sources. A POST with this ``choice`` takes no others."""
    sources = []
    for part in plan.parts:
        match part.source:
            case OnNode():
                sources.append(part.source.backup.id)
            case AtDestination():
                sources.append(part.source.snapshot.id)
            case Aside():
                sources.append(part.source.name)
    return hashlib.sha256(" ".join(sorted(sources)).encode()).hexdigest()


async def _plan_volumes(api: RequestContext, request: ApiRequest) -> RestorePlan:
    state = api.store.view()
    backup_id = request.parameters.get("id", "")
    target_text = request.query.get("to")
    target = find_node(state, target_text) if target_text else None
    wanted = WantedBackup(backup_id, named_node(state, request), _options(request), target)
    names = _names(request.parameter("name"))
    named = None
    if lenient_flag(request.query, "any_source") and not (backup_id or wanted.keeper or target):
        named = lost_restores.sort_out(state, names, wanted)
    if named is None:
        return own_backups.plan_volumes(state, names, wanted, api.clock.now())
    repositories = api.node.leading_part(BackupControl).repositories
    snapshots = [
        await repositories.with_anonymous(await repositories.choose(together, ""))
        for together in lost_restores.offsite_names(state, named)
    ]
    # The restore checks again that the volumes are still lost.
    return lost_restores.plan_restore(state, named, snapshots, wanted, api.clock.now())


async def _plan_offsite(api: RequestContext, request: ApiRequest) -> RestorePlan:
    names = _names(request.query.get("volumes", ""))
    repositories = api.node.leading_part(BackupControl).repositories
    chosen = await repositories.choose(names, request.query.get("generation", ""))
    chosen = await repositories.with_anonymous(chosen)
    state = api.store.view()
    return plan_snapshots(state, chosen, named_node(state, request), _options(request))


async def _plan_stack(api: RequestContext, request: ApiRequest) -> RestorePlan:
    state = api.store.view()
    stack = request.parameter("name")
    wanted = WantedBackup(request.query.get("id", ""), None, _options(request))
    if not lenient_flag(request.query, "offsite"):
        return await compute(partial(own_backups.plan_stack, state, stack, wanted, api.clock.now()))
    own = volumes_in(own_backups.groups_of_stack(state, stack))
    groups = [group for group in groups_with(state, ()) if group.names[0] in own]
    repositories = api.node.leading_part(BackupControl).repositories
    chosen = await repositories.choose_for_stack(groups, wanted.backup_id) if groups else {}
    if not chosen:
        raise NotFound(f"stack {stack} has no off-site snapshot: see `stack backup offsite ls`")
    state = api.store.view()
    plan = plan_snapshots(state, chosen, named_node(state, request), wanted.options)
    return own_backups.with_unchanged(state, plan, stack)


async def _plan_other_volume(api: RequestContext, request: ApiRequest) -> RestorePlan:
    repositories = api.node.leading_part(BackupControl).repositories
    name = request.parameter("name")
    backup_id = request.query.get("id", "")
    options = _options(request)
    if lenient_flag(request.query, "offsite"):
        snapshots = await repositories.with_anonymous(await repositories.choose([name], backup_id))
        source = other_volume.source_at_destination(name, snapshots)
    else:
        keeper_text = request.query.get("from")
        keeper = find_node(api.store.view(), keeper_text) if keeper_text else None
        chosen = other_volume.choose_backups(
            api.store.view(), name, backup_id, keeper, allows_damage=options.allows_damage
        )
        source = other_volume.source_on_node(name, chosen)
    state = api.store.view()
    node = named_node(state, request)
    plan = other_volume.plan_restore(state, source, request.parameter("target"), node)
    return plan._replace(options=options)


def _names(text: str) -> list[str]:
    names = list(dict.fromkeys(filter(None, text.split(","))))
    if not names:
        raise InvalidArgument("volumes: name at least one")
    return names


def _options(request: ApiRequest) -> RestoreOptions:
    return RestoreOptions(
        keeps_former=not lenient_flag(request.query, "no_backup"),
        allows_damage=lenient_flag(request.query, "allow_damaged"),
    )
