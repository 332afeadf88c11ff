"""Handles the trials of scaling and rolling back, which the dashboard shows before it acts.

A trial runs the work of the real request under the same guards, in a transaction that is thrown
away (`GuardedStore.rehearse`). `cluster.commands.service_effects` says what the changes would do.

Each trial has a path of its own. During an upgrade the leader may not know trials: it would ignore
a parameter, and make the change.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import json_response
from cluster.api.guarded_store import GuardedStore
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.stacks import RollbackRequest
from cluster.api.request import ApiRequest
from cluster.api.routes.service_actions import scaling_work
from cluster.api.routes.stacks import rollback_work
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.deployments.stacks import Deployed
from cluster.commands.lookup import find_service
from cluster.commands.service_effects import ServiceEffect, service_effects
from cluster.commands.services import Accepted, roll_back_service
from cluster.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unaccepted,
    Unimplemented,
)
from cluster.runtime.computation import compute
from cluster.store.transaction import Transaction

ROUTES = Routes()
_trial = partial(ROUTES.add, "POST", audit=NOT_AUDITED, tokens="stack", dashboard="act")

_REFUSALS: Final = (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unimplemented,
)
"""The errors that are about the change. Others say only that the trial could not be made."""


@_trial("/stackyard/services/{id}/scale/try")
async def try_scaling(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what another number of tasks would do."""
    store = api.leased_store(request)
    return await _answer(store, await scaling_work(request))


@_trial("/stackyard/services/{id}/rollback/try")
async def try_service_rollback(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what a service's return to its previous spec would do."""
    text = request.parameter("id")

    def roll_back(tx: Transaction) -> Accepted:
        return roll_back_service(tx, text, find_service(tx.state, text).meta.version)

    return await _answer(api.leased_store(request), roll_back)


@_trial("/stacks/{name}/rollback/try")
async def try_stack_rollback(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what a stack's return to a revision would do."""
    store = api.store
    wanted = await request.decoded(decode_body, RollbackRequest)
    return await _answer(store, rollback_work(api, request.parameter("name"), wanted))


async def _answer(
    store: GuardedStore, work: Callable[[Transaction], Accepted | Deployed]
) -> web.Response:
    answer: dict[str, object] = {"Refusals": [], "WayOut": "", "Warnings": [], "Effects": []}
    try:
        rehearsal = await store.rehearse(work)
    except Unaccepted as error:
        answer |= {"Refusals": [loss.text for loss in error.losses], "WayOut": error.hint}
    except _REFUSALS as error:
        answer["Refusals"] = [str(error)]
    else:
        effects = await compute(lambda: service_effects(rehearsal.before, rehearsal.tx))
        answer["Warnings"] = rehearsal.result.warnings
        answer["Effects"] = [_effect_json(effect) for effect in effects]
    return json_response(answer)


def _effect_json(effect: ServiceEffect) -> dict[str, Any]:
    return {
        "Kind": "service",
        "Name": effect.name,
        "Outcome": effect.outcome,
        "Severity": effect.severity,
        "Text": effect.text,
    }
