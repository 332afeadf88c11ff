"""Serves the API's routes for the receivers of alerts, which only administrators may use."""

import re
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus
from typing import Final

from aiohttp import web
from msgspec.structs import replace

from cluster.api.context import RequestContext
from cluster.api.error_response import empty_response, json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.cluster import the_cluster
from cluster.errors import FailedPrecondition, InvalidArgument, NotFound
from cluster.features.alerts.leader import send
from cluster.features.alerts.rules import Notice, message, update_receiver
from cluster.model.cluster import AlertReceiver
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

ROUTES = Routes()
MAX_RECEIVERS: Final = 10  # the cluster object stores the open problems of each
_MAX_URL_CHARS: Final = 2000
_URL: Final = re.compile(r"https?://(?:[^/?#]*@)?([\w.-]+|\[[\w:.]+\])(?::\d+)?(?:[/?]\S*)?")


@ROUTES.add("GET", "/stackyard/alerts")
async def list_receivers(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the receivers without their URLs, which are credentials."""
    rows = [
        {
            "Name": name,
            "Kind": receiver.kind,
            "Firing": len(receiver.reported),
            "Error": receiver.error,
        }
        for name, receiver in sorted(the_cluster(api.state).receivers.items())
    ]
    return json_response(rows)


@ROUTES.add("POST", "/stackyard/alerts", audit="alert add")
async def add_receiver(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Add a receiver once it has accepted a test message; it is named after its host."""
    store = api.store
    given = await request.decoded(decode_body, AlertReceiver)
    host = _host_of(given.url)
    if error := await send(given, message(store.view(), Notice())):
        raise FailedPrecondition(f"the leader cannot send to {host}: {error}", "check the URL")
    name = await store.update(partial(_add, given, host))
    return json_response({"Name": name}, status=HTTPStatus.CREATED)


@ROUTES.add("DELETE", "/stackyard/alerts/{name}", audit="alert rm")
async def remove_receiver(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a receiver."""

    def remove(tx: Transaction) -> None:
        cluster = the_cluster(tx.state)
        removed = _named(tx.state, request)
        rest = {name: other for name, other in cluster.receivers.items() if other != removed}
        tx.update(replace(cluster, receivers=rest))

    await api.store.update(remove)
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("POST", "/stackyard/alerts/{name}/test", audit=NOT_AUDITED)
async def send_test(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Send a test message from the leader, and return the error if there is one."""
    receiver = _named(api.store.view(), request)
    error = await send(receiver, message(api.state, Notice()))
    await api.store.update(partial(update_receiver, url=receiver.url, error=error))
    return json_response({"Error": error})


def _host_of(url: str) -> str:
    """Return the host of a receiver's URL, or raise `InvalidArgument`."""
    parts = _URL.fullmatch(url) if len(url) <= _MAX_URL_CHARS else None
    if parts is None:
        raise InvalidArgument(
            f"Url: is not http(s)://HOST/PATH with at most {_MAX_URL_CHARS:,} characters"
        )
    return parts[1].strip("[]")


def _add(given: AlertReceiver, host: str, tx: Transaction) -> str:
    """Store a receiver and return its name. A known URL keeps its name and what it was told."""
    cluster = the_cluster(tx.state)
    receivers = cluster.receivers
    name = next((name for name, other in receivers.items() if other.url == given.url), None)
    reported: Mapping[str, str] = {}
    if name is not None:
        reported = receivers[name].reported
    elif len(receivers) >= MAX_RECEIVERS:
        raise FailedPrecondition(f"there are {MAX_RECEIVERS} receivers already: remove one")
    else:
        name = _free_name(host, receivers)
    added = replace(given, reported=reported, error="")
    tx.update(replace(cluster, receivers={**receivers, name: added}))
    return name


def _free_name(host: str, receivers: Mapping[str, AlertReceiver]) -> str:
    """Return the first of HOST, HOST-2, HOST-3 and so on that no receiver has."""
    name = host
    number = 1
    while name in receivers:
        number += 1
        name = f"{host}-{number}"
    return name


def _named(state: ClusterState, request: ApiRequest) -> AlertReceiver:
    if found := the_cluster(state).receivers.get(request.parameter("name")):
        return found
    raise NotFound("no receiver has this name: see `stack alert ls`")  # it may be a URL
