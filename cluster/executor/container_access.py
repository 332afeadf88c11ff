"""Checks managers' requests for task containers, such as ``exec``, and sends them to the engine.

`cluster.agent.node_lines` receives them. They come from another node, so they are never passed on
unchanged. This module looks up the method and path, checks the container's labels, and builds a new
request for the engine. With ``stackd --forbid exec`` it accepts only requests that show a
container.
"""

import re
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Final

import msgspec

from cluster.engine.client import EngineClient
from cluster.engine.errors import response_error
from cluster.engine.exchange import Answer, exchange, raw_exchange, upgraded_exchange
from cluster.engine.freezes import freezes
from cluster.errors import InvalidArgument, NotFound, PermissionDenied
from cluster.executor.forwarded_ports import EnterNetwork, connect_inside
from cluster.executor.payloads.create_payload import CLUSTER_LABEL
from cluster.model.ids import ClusterId
from cluster.model.messages.container_request import (
    ACTIONS,
    EXEC_ACTIONS,
    ContainerRequest,
    is_privileged,
)
from cluster.model.networks.network_view import SHORT_ID
from stack.engine_api.docker_phrases import NO_SUCH_CONTAINER
from stack.engine_api.well_known import TASK_ID_LABEL

_ID: Final = re.compile(r"[0-9a-f]{64}")
_QUERY: Final = re.compile(r"[!-~]*")
_VERSION: Final = re.compile(r"[0-9]{1,3}\.[0-9]{1,3}")
_VALUE: Final = re.compile(r"[ -~]*")
_UPGRADES: Final = ("tcp", "websocket")
_HEADERS: Final = re.compile(r"content-type|accept|origin|sec-websocket-[a-z]+", re.IGNORECASE)
_KEPT_IDS: Final = 4096  # of containers and commands that were checked; the oldest is forgotten
_HIGHEST_PORT: Final = 65535

# A message quotes at most so many characters of an invalid request.
_SHOWN_UPGRADE: Final = 20
_SHOWN_TEXT: Final = 40
_SHOWN_ID: Final = 64


@dataclass(eq=False, repr=False)
class ContainerAccess:
    """Checks requests of managers and sends them to the engine."""

    _client: EngineClient  # the caller opens it
    _cluster_id: ClusterId  # only its containers are reached
    _forbidden: frozenset[str]  # words of `node_policy.FORBIDDABLE`
    _enter: EnterNetwork
    _checked: dict[str, None] = field(default_factory=dict)  # an ID is never used again

    @asynccontextmanager
    async def open(
        self, request: ContainerRequest, sent: AsyncIterator[bytes]
    ) -> AsyncGenerator[Answer]:
        """Send a request to the engine, and yield its response.

        Raises:
            PermissionDenied: this node forbids it, or it is not for the container of a task.
            NotFound: there is no such container.
            Unavailable: the engine does not respond.
        """
        path = await self._checked_path(request)
        headers = [
            (name, value)
            for name, value in request.headers
            if _HEADERS.fullmatch(name) and _VALUE.fullmatch(value)
        ]
        body = self._checked_body(request)
        if request.exec_id and request.action == "start":
            await freezes.admit_command(self._client, request.exec_id)
        if request.action == "port-forward":
            opening = await self._forward(request, sent)
        elif request.upgrade:
            if request.upgrade.lower() not in _UPGRADES:
                raise InvalidArgument(f"cannot upgrade to {request.upgrade[:_SHOWN_UPGRADE]!r}")
            headers.append(("Upgrade", request.upgrade))
            opening = upgraded_exchange(
                self._client, request.method, path, headers=headers, body=body, sent=sent
            )
        else:
            has_stream = (request.method, request.action) == ("PUT", "archive")
            content = sent if has_stream else body
            opening = exchange(self._client, request.method, path, headers=headers, body=content)
        async with opening as answer:
            yield answer

    async def _forward(
        self, request: ContainerRequest, sent: AsyncIterator[bytes]
    ) -> AbstractAsyncContextManager[Answer]:
        """Connect to a port of the container.

        A request without an upgrade only asks whether that is allowed, and gets the engine's ping.
        """
        port = re.fullmatch(r"port=([1-9][0-9]{0,4})", request.query)
        if not port or int(port[1]) > _HIGHEST_PORT:
            query = request.query[:_SHOWN_TEXT]
            raise InvalidArgument(f"invalid query {query!r}: expected port=1 to {_HIGHEST_PORT}")
        found = await self._inspect("containers", request.container_id, NO_SUCH_CONTAINER)
        settings = found["NetworkSettings"]
        if not settings.get("SandboxKey") or "host" in (settings.get("Networks") or ()):
            raise InvalidArgument(
                "the task has ended, or is in its node's network: connect to the node's port"
            )
        if not request.upgrade:
            return exchange(self._client, "GET", "/_ping", headers=(), body=b"")
        return raw_exchange(await connect_inside(self._enter, settings, int(port[1])), sent)

    async def _checked_path(self, request: ContainerRequest) -> str:
        actions = EXEC_ACTIONS if request.exec_id else ACTIONS
        reach = actions.get((request.method, request.action))
        if reach is None:
            action = request.action[:_SHOWN_TEXT]
            raise PermissionDenied(
                f"this node does not accept {request.method} {action} from others"
            )
        if reach == "enters" and "exec" in self._forbidden:
            raise PermissionDenied(
                "this node forbids entering or changing its containers remotely (stackd "
                "--forbid exec): use the Docker Engine there"
            )
        if not _QUERY.fullmatch(request.query) or "#" in request.query:
            raise InvalidArgument("the query has characters that are not percent-encoded")
        if request.exec_id:
            await self._check_exec(request.exec_id)
            path = f"/exec/{request.exec_id}/{request.action}"
        else:
            await self._check_container(request.container_id)
            path = f"/containers/{request.container_id}/{request.action}"
        version = f"/v{request.version}" if _VERSION.fullmatch(request.version) else ""
        path = await self._client.path_for(version + path)
        return f"{path}?{request.query}" if request.query else path

    def _checked_body(self, request: ContainerRequest) -> bytes:
        """Return the body for the engine. Only requests to create or start an exec keep theirs.

        Other bodies are dropped, as old versions of the API accept container settings with a start.
        """
        if request.exec_id and request.action == "start":
            return request.body
        if request.action != "exec":
            return b""
        with InvalidArgument.wraps("invalid JSON", msgspec.DecodeError, RecursionError):
            command = msgspec.json.decode(request.body, type=dict[str, Any])
        if "privileged" in self._forbidden and is_privileged(command):
            raise PermissionDenied(
                "this node forbids privileged commands (stackd --forbid privileged): leave out "
                "--privileged"
            )
        return msgspec.json.encode(command)

    async def _check_exec(self, exec_id: str) -> None:
        if exec_id in self._checked:
            return
        missing = f"No such exec instance: {exec_id[:_SHOWN_ID]}"
        found = await self._inspect("exec", exec_id, missing)
        await self._check_container(str(found.get("ContainerID")))
        self._remember(exec_id)

    async def _check_container(self, container_id: str) -> None:
        if container_id in self._checked:
            return
        missing = f"{NO_SUCH_CONTAINER}: {container_id[:_SHOWN_ID]}"
        found = await self._inspect("containers", container_id, missing)
        labels = (found.get("Config") or {}).get("Labels") or {}
        if labels.get(CLUSTER_LABEL) != self._cluster_id or TASK_ID_LABEL not in labels:
            raise PermissionDenied(f"container {container_id[:SHORT_ID]} does not belong to a task")
        self._remember(container_id)

    async def _inspect(self, kind: str, object_id: str, missing: str) -> dict[str, Any]:
        if not _ID.fullmatch(object_id):
            raise NotFound(missing)
        path = await self._client.path_for(f"/{kind}/{object_id}/json")
        response = await self._client.request("GET", path)
        if response.status >= HTTPStatus.BAD_REQUEST:
            raise response_error(response.status, response.body)
        found: dict[str, Any] = response.json()
        return found

    def _remember(self, object_id: str) -> None:
        self._checked[object_id] = None
        if len(self._checked) > _KEPT_IDS:
            del self._checked[next(iter(self._checked))]
