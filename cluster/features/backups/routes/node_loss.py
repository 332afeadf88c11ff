"""Handles the questions what the loss or the drain of a node would do; `rules` has the answers.

The leader answers about one node, as it knows the memory in use; any manager lists the dependences.
Deploy tokens may not ask: whether a service finds room depends on other stacks, and the reasons
name their data.
"""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import json_response
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.commands.lookup import find_node
from cluster.features.backups.dependences import RecentDependences
from cluster.features.backups.rules.loss_trial import managers_without
from cluster.features.backups.rules.node_drain import forecast_drain
from cluster.features.backups.rules.node_loss import Dependence, Effect, LossForecast, uncertainty
from cluster.model.ids import NodeId
from cluster.model.messages.usage import UsageSample
from cluster.runtime.computation import compute
from cluster.runtime.extension_point import ExtensionPoint

ROUTES = Routes()


class MeasuredUse(NamedTuple):
    """Gives the route what the nodes have used lately."""

    samples: ExtensionPoint[Callable[[], Mapping[NodeId, UsageSample]]]


@ROUTES.add("GET", "/stackyard/nodes/{id}/loss", dashboard="look", is_plain=True)
async def show_loss(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what happens to managers, services, data, domains and images if a node dies now."""
    samples = api.node.leading_part(MeasuredUse).samples.value()
    state = api.state
    now = api.clock.now()
    node = find_node(state, request.parameter("id"))
    has_images = any(image.is_kept for image in api.node.manager().image_records())

    def answer() -> dict[str, Any]:
        effects = LossForecast(state, now).effects(node, has_images=has_images, samples=samples)
        return {
            "NodeID": node.id,
            "Node": node.shown_name,
            "IsDown": node.status.state == "down",
            "Effects": [_effect_json(effect) for effect in effects],
        }

    return json_response(await compute(answer))


@ROUTES.add("GET", "/stackyard/nodes/{id}/drain", dashboard="look", is_plain=True)
async def show_drain(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Say what a drain of a node does to its services, and which volumes have yet to leave it."""
    state = api.state
    now = api.clock.now()
    node = find_node(state, request.parameter("id"))
    forecast = await compute(lambda: forecast_drain(state, node, now))
    return json_response(
        {
            "NodeID": node.id,
            "Node": node.shown_name,
            "IsDrained": node.spec.availability == "drain",
            "Moving": list(forecast.moving),
            "Failures": dict(forecast.failures),
            "Effects": [_effect_json(effect) for effect in forecast.effects],
        }
    )


@ROUTES.add("GET", "/stackyard/dependences", dashboard="look", is_plain=True)
async def list_dependences(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the stacks that depend on one node, and the managers that the majority depends on."""
    state = api.state
    found, found_at = await api.node.part(RecentDependences).find(state, api.clock)
    managers = (node for node in state.nodes.find("manager", "") if node.is_reporting)
    needed = [node for node in managers if not managers_without(state, node).have_majority]
    return json_response(
        {
            "At": rfc3339(found_at),
            "Uncertainty": uncertainty(state),
            "Managers": [{"NodeID": node.id, "Node": node.shown_name} for node in needed],
            "Stacks": [_dependence_json(one) for one in found],
        }
    )


def _effect_json(effect: Effect) -> dict[str, Any]:
    return {
        "Kind": effect.kind,
        "Name": effect.name,
        "Outcome": effect.outcome,
        "Severity": effect.severity,
        "Text": effect.text,
        "Command": effect.command,
        "ServiceID": effect.service.id if effect.service else "",
        "BackupAt": rfc3339(effect.backup_at) if effect.backup_at else "",
    }


def _dependence_json(dependence: Dependence) -> dict[str, Any]:
    return {
        "Stack": dependence.stack,
        "NodeID": dependence.node.id,
        "Node": dependence.node.shown_name,
        "Effects": [_effect_json(effect) for effect in dependence.effects],
    }
