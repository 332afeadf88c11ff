"""The API's routes for the receivers of alerts, which only administrators may use."""

import re
from functools import partial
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
from cluster.features.alerts.rules import message, update_receiver
from cluster.model.cluster import AlertReceiver
from cluster.store.state import ClusterState
from cluster.store.transaction import Transaction

ROUTES = Routes()
MAX_RECEIVERS: Final = 10
_URL: Final = re.compile(r"https?://(?:[^/?#]*@)?([\w.-]+|\[[\w:.]+\])(?::\d+)?(?:[/?]\S*)?")


@ROUTES.add("GET", "/stackyard/alerts")
async def list_receivers(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the receivers without their URLs, which are credentials."""
    rows = [
        {"Name": name, "Kind": one.kind, "Firing": len(one.reported), "Error": one.error}
        for name, one in sorted(the_cluster(api.state).receivers.items())
    ]
    return json_response(rows)


@ROUTES.add("POST", "/stackyard/alerts", audit="alert add")
async def add_receiver(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Add a receiver once it has accepted a test message; it is named after its host."""
    store = api.store
    given = decode_body(await request.body(), AlertReceiver)
    if len(given.url) > 2000 or not (parts := _URL.fullmatch(given.url)):
        raise InvalidArgument("Url: is not http(s)://HOST/PATH with at most 2,000 characters")
    host = parts[1].strip("[]")
    if error := await send(given, message(store.view(), (), ())):
        raise FailedPrecondition(f"the leader cannot send to {host}: {error}", "check the URL")

    def add(tx: Transaction) -> str:
        cluster = the_cluster(tx.state)
        known = cluster.receivers
        names = [name for name, one in known.items() if one.url == given.url]
        if not names and len(known) >= MAX_RECEIVERS:
            raise FailedPrecondition(f"there are {MAX_RECEIVERS} receivers already: remove one")
        numbered = (host, *(f"{host}-{n + 2}" for n in range(MAX_RECEIVERS)))
        name = names[0] if names else next(one for one in numbered if one not in known)
        reported = known[name].reported if names else {}
        new = replace(given, reported=reported, error="")
        tx.update(replace(cluster, receivers={**known, name: new}))
        return name

    return json_response({"Name": await store.update(add)}, status=201)


@ROUTES.add("DELETE", "/stackyard/alerts/{name}", audit="alert rm")
async def remove_receiver(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a receiver."""

    def remove(tx: Transaction) -> None:
        cluster = the_cluster(tx.state)
        removed = _named(tx.state, request)
        rest = {name: one for name, one in cluster.receivers.items() if one != removed}
        tx.update(replace(cluster, receivers=rest))

    await api.store.update(remove)
    return empty_response(204)


@ROUTES.add("POST", "/stackyard/alerts/{name}/test", audit=NOT_AUDITED)
async def send_test(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Send a test message from the leader, and return the error if there is one."""
    receiver = _named(api.store.view(), request)
    error = await send(receiver, message(api.state, (), ()))
    await api.store.update(partial(update_receiver, url=receiver.url, error=error))
    return json_response({"Error": error})


def _named(state: ClusterState, request: ApiRequest) -> AlertReceiver:
    if found := the_cluster(state).receivers.get(request.parameter("name")):
        return found
    raise NotFound("no receiver has this name: see `stack alert ls`")  # it may be a URL
