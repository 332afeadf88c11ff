"""Handles requests for tasks and their logs; restarts and stop timeouts extend the API."""

import asyncio
from http import HTTPStatus

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.tasks import (
    ATTACHMENT_RUNTIME,
    attachment_desired_state,
    attachment_task_json,
    task_json,
)
from cluster.api.error_response import empty_response, raw_json_response
from cluster.api.filters import Filters
from cluster.api.json_cache import json_list
from cluster.api.log_stream import check_output_is_shown, stream_logs
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.swap import SWAP_SINCE
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes, computed
from cluster.commands.lookup import find_node, find_service, find_task_or_attachment
from cluster.commands.service_actions import restart_task
from cluster.commands.stop_timeouts import clear_stop_timeout, set_stop_timeout
from cluster.errors import InvalidArgument
from cluster.model.ids import ServiceId
from cluster.model.messages.logs import LogSelection
from cluster.model.networks.attachment import Attachment
from cluster.model.services.service import Service
from cluster.model.spec_struct import SpecStruct
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_state import TaskState
from cluster.orchestrator.outdated_tasks import OutdatedCheck
from cluster.store.state import ClusterState
from stack.engine_api.stop_timeouts import LONGEST_S

ROUTES = Routes()

_FILTERS = ("id", "name", "label", "service", "node", "desired-state", "_up-to-date", "runtime")
_STATES = frozenset(state.spelled for state in TaskState)


class _StopTimeoutBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    services: tuple[str, ...] = ()
    seconds: int | None = None


@ROUTES.add("GET", "/tasks", tokens="stack", dashboard="look", is_plain=True)
async def list_tasks(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the tasks that match the filters.

    Attachments of plain containers are listed if the filter ``runtime`` requests them.
    """
    if delay_s := api.throttle.delay_s(request.http.raw_path, api.state, api.clock.monotonic_s()):
        await asyncio.sleep(delay_s)
    return await _show_tasks(api, request)


@computed
def _show_tasks(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    state = api.state
    filters = Filters.parse(request.query.get("filters"), _FILTERS)
    chosen = _TaskFilter(state, filters)
    api.json_cache.trim(len(state.nodes) + len(state.tasks) + len(state.services))
    tasks = [_encoded(api, request, task) for task in chosen.tasks()]
    return raw_json_response(json_list(tasks + [_shown(api, a) for a in chosen.attachments()]))


@ROUTES.add("GET", "/tasks/{id}", tokens="stack", dashboard="look", is_plain=True)
async def inspect_task(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one task, or the attachment of a plain container to a network."""
    found = find_task_or_attachment(api.state, request.parameter("id"))
    shown = _shown(api, found) if isinstance(found, Attachment) else _encoded(api, request, found)
    return raw_json_response(shown)


@ROUTES.add("GET", "/tasks/{id}/logs", tokens="stack", dashboard="look", is_plain=True)
async def task_logs(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Stream the logs of a task from its node."""
    task = find_task_or_attachment(api.state, request.parameter("id"))
    if isinstance(task, Attachment):
        raise InvalidArgument(
            f"task {task.id} is the network attachment of a plain container: read its log with "
            f"`docker logs` on node {task.node_id}"
        )
    check_output_is_shown(api, task)
    return await stream_logs(api, request, LogSelection(task_id=task.id), task.spec)


@ROUTES.add(
    "POST", "/stackyard/tasks/{id}/restart", audit="task restart", tokens="stack", dashboard="act"
)
async def replace_task(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Restart one task: a new one takes its place."""
    text = request.parameter("id")
    await api.leased_store(request).update(lambda tx: restart_task(tx, text))
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/tasks/stop-timeout", audit=NOT_AUDITED, tokens="stack")
async def change_stop_timeout(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Give the tasks of ``Services`` so many ``Seconds`` if they are stopped within a minute.

    Without ``Seconds`` they get their stop grace period back. Services are named by their IDs, as
    they may have been removed while their tasks still run.
    """
    store = api.store
    wanted = await request.decoded(decode_body, _StopTimeoutBody)
    seconds = wanted.seconds
    visible = api.state
    ids = [
        one for one in map(ServiceId, sorted({*wanted.services})) if visible.tasks_of_service(one)
    ]
    if seconds is None:
        await store.update(lambda tx: clear_stop_timeout(tx, ids))
    elif 0 <= seconds <= LONGEST_S:
        await store.update(lambda tx: set_stop_timeout(tx, ids, seconds))
    else:
        raise InvalidArgument(f"Seconds: {seconds} is not between 0 and {LONGEST_S}")
    return empty_response(HTTPStatus.NO_CONTENT)


def _encoded(api: RequestContext, request: ApiRequest, task: Task) -> bytes:
    swap = task.spec.extensions is not None and request.version >= SWAP_SINCE
    variant = "swap" if swap else ""
    return api.encode(task, lambda: task_json(task, api.state, with_swap=swap), variant)


def _shown(api: RequestContext, attachment: Attachment) -> bytes:
    return msgspec.json.encode(attachment_task_json(attachment, api.state))


class _TaskFilter:
    """The filters of one request, with names resolved in one state."""

    def __init__(self, state: ClusterState, filters: Filters) -> None:
        self._state = state
        self._filters = filters
        self._up_to_date = filters.flag("_up-to-date")
        filters.check("desired-state", _STATES, "running or shutdown")
        self._services = {find_service(state, text).id for text in filters.get("service")}
        self._nodes = {find_node(state, text).id for text in filters.get("node")}

    def tasks(self) -> list[Task]:
        state = self._state
        if self._services:
            found = [t for s in sorted(self._services) for t in state.tasks_of_service(s)]
        elif self._nodes:
            found = [t for n in sorted(self._nodes) for t in state.tasks_of_node(n)]
        elif self._filters.get("label"):
            services = filter(self._may_have_labels, state.tasks.index("service"))
            found = [task for one in services for task in state.tasks.each("service", one)]
            found.sort(key=lambda task: task.id)
        else:
            found = list(state.tasks)
        return [task for task in found if self._fits(task)]

    def attachments(self) -> list[Attachment]:
        """Return the matching attachments, if the filter ``runtime`` requests them.

        They have no service and no labels, so they match no filter by these.
        """
        filters = self._filters
        if ATTACHMENT_RUNTIME not in filters.get("runtime") or self._services:
            return []
        return [
            place
            for place in self._state.attachments
            if self._node_fits(place.node_id)
            and filters.one_starts("id", place.id)
            and filters.one_starts("name", f".{place.node_id}.{place.id}")
            and filters.labels_fit("label", {})
            and filters.one_is("desired-state", attachment_desired_state(place).spelled)
            and not self._up_to_date
        ]

    def _may_have_labels(self, service_id: str) -> bool:
        service = self._state.services.get(service_id)  # tasks keep the labels of a removed one
        return service is None or self._filters.labels_fit("label", service.spec.labels)

    def _node_fits(self, node_id: str) -> bool:
        return not self._nodes or node_id in self._nodes

    def _fits(self, task: Task) -> bool:
        filters = self._filters
        service = self._state.service(task.service_id)
        labels = task.service_labels if service is None else service.spec.labels
        return (
            self._node_fits(task.node_id)
            and filters.one_starts("id", task.id)
            and filters.one_starts("name", task.name)
            and filters.labels_fit("label", labels)
            and filters.one_is("desired-state", task.desired_state.spelled)
            and filters.one_is("runtime", "container")
            and self._up_to_date_fits(task, service)
        )

    def _up_to_date_fits(self, task: Task, service: Service | None) -> bool:
        """Whether a task is up to date, or is not, as the filter asks; true without that filter."""
        return self._up_to_date is None or self._up_to_date == self._is_up_to_date(task, service)

    def _is_up_to_date(self, task: Task, service: Service | None) -> bool:
        return service is not None and not OutdatedCheck(self._state, service)(task)
