"""Proxies requests that do not concern the cluster to the local engine.

In lists of containers it applies the filter ``is-task``, as the engine does not know our tasks.
"""

import re
from http import HTTPStatus

import aiohttp
import msgspec
from aiohttp import web
from multidict import CIMultiDict, CIMultiDictProxy

from cluster.api.error_response import raw_json_response
from cluster.api.filters import Filters
from cluster.api.request import ApiRequest
from cluster.engine.client import EngineClient
from stack.engine_api.well_known import TASK_ID_LABEL

_HOP_BY_HOP = frozenset(
    {"connection", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding"}
)
_NOT_FORWARDED = _HOP_BY_HOP | {"upgrade", "expect"}
_NOT_RETURNED = _HOP_BY_HOP | {"date"}

_CONTAINER_FILTERS = (
    "ancestor",
    "annotation",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
)


async def pass_through(
    engine: EngineClient, request: ApiRequest, target: str = ""
) -> web.StreamResponse:
    """Send a request to the engine and its response to the client, both as streams.

    `target` replaces the request's path and query.

    Raises:
        Unavailable: the engine cannot be reached.
    """
    incoming = request.http
    path = await engine.path_for(target or incoming.raw_path)
    headers = _without(incoming.headers, _NOT_FORWARDED)
    if request.has_new_body:
        headers.popall("Content-Length", None)
    body = request.body_chunks() if incoming.body_exists else None
    async with engine.stream(incoming.method, path, headers=headers, body=body) as answer:
        returned = _without(answer.headers, _NOT_RETURNED)
        response = web.StreamResponse(status=answer.status, reason=answer.reason, headers=returned)
        await request.start(response)
        try:
            async for chunk in answer.content.iter_any():
                await response.write(chunk)
        except aiohttp.ClientError:  # the engine ended early
            request.abort()
            return response
        await response.write_eof()
        return response


async def list_containers(engine: EngineClient, request: ApiRequest) -> web.StreamResponse:
    """Answer ``/containers/json``, whose filter ``is-task`` needs a translation.

    The engine compares it with a flag of its own that its API cannot set. So it is replaced by a
    filter for the label that all containers of tasks have.

    Raises:
        InvalidArgument: invalid filters.
    """
    filters = Filters.parse(request.query.get("filters"), _CONTAINER_FILTERS)
    wants_tasks = filters.flag("is-task")
    if wants_tasks is None:
        return await pass_through(engine, request)
    values = {key: list(filters.get(key)) for key in _CONTAINER_FILTERS if key in filters}
    del values["is-task"]
    if wants_tasks:
        values["label"] = [*values.get("label", []), TASK_ID_LABEL]
    query = dict(request.query)
    query["filters"] = msgspec.json.encode(values).decode()
    limit = "" if wants_tasks else query.pop("limit", "")
    answer = await engine.request("GET", await engine.path_for(request.path_with(query)))
    if answer.status == HTTPStatus.OK and not wants_tasks:
        containers = [c for c in answer.json() if TASK_ID_LABEL not in (c.get("Labels") or {})]
        if re.fullmatch("[0-9]{1,9}", limit) and int(limit):
            containers = containers[: int(limit)]
        answer = answer._replace(body=msgspec.json.encode(containers))
    return raw_json_response(answer.body, status=answer.status)


def _without(headers: CIMultiDictProxy[str], left_out: frozenset[str]) -> CIMultiDict[str]:
    # A field named in Connection is meant for the next hop only.
    named = {name.strip().lower() for name in headers.get("Connection", "").split(",")}
    dropped = left_out | named
    return CIMultiDict(field for field in headers.items() if field[0].lower() not in dropped)
