"""Handles requests for deploy tokens, an extension of the API (docs/design/tokens.md)."""

from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import empty_response, json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.commands.tokens import (
    Credential,
    confirm_token,
    create_token,
    find_token,
    remove_token,
    rotate_token,
)
from cluster.errors import InvalidArgument
from cluster.model.spec_struct import SpecStruct
from cluster.model.token import DeployToken
from cluster.model.units import SECOND_NS, Timestamp

ROUTES = Routes()
_LATEST_S: Final = 253_402_300_799  # the end of the year 9999


class TokenBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A token to create; it never expires if `until`, in seconds since 1970, is 0."""

    name: str = ""
    stacks: tuple[str, ...] = ()
    allow: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    until: int = 0
    read_only: bool = False


class _RotationBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    until: int | None = None


@ROUTES.add("GET", "/stackyard/tokens")
async def list_tokens(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List all deploy tokens, without their secrets."""
    tokens = sorted(api.state.tokens, key=lambda token: token.name)
    return json_response([_token_json(token) for token in tokens])


@ROUTES.add("GET", "/stackyard/tokens/{id}")
async def inspect_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one deploy token, without its secret."""
    return json_response(_token_json(find_token(api.state, request.parameter("id"))))


@ROUTES.add("POST", "/stackyard/tokens/create", audit="token create")
async def make_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Create a deploy token; only this response ever has its text."""
    store = api.store
    wanted = decode_body(await request.body(), TokenBody)
    until = timestamp_of(wanted.until)
    made = await store.update(
        lambda tx: create_token(
            tx,
            wanted.name,
            api.new_id,
            stacks=wanted.stacks,
            until=until,
            allowed=wanted.allow,
            networks=wanted.networks,
            read_only=wanted.read_only,
        )
    )
    return _shown_once(made, 201)


@ROUTES.add("POST", "/stackyard/tokens/{id}/rotate", audit="token rotate")
async def renew_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Replace the secret of a deploy token."""
    store, text = api.store, request.parameter("id")
    until_s = decode_body(await request.body() or b"{}", _RotationBody).until
    until = None if until_s is None else timestamp_of(until_s)
    made = await store.update(lambda tx: rotate_token(tx, text, api.new_id, until=until))
    return _shown_once(made, 200)


@ROUTES.add("POST", "/stackyard/tokens/{id}/confirm", audit="token confirm")
async def enable_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Confirm a deploy token that was disabled by a restore."""
    text = request.parameter("id")
    await api.store.update(lambda tx: confirm_token(tx, text))
    return empty_response(204)


@ROUTES.add("DELETE", "/stackyard/tokens/{id}", audit="token rm")
async def delete_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a deploy token."""
    text = request.parameter("id")
    await api.store.update(lambda tx: remove_token(tx, text))
    return empty_response(204)


def _shown_once(made: Credential, status: int) -> web.Response:
    response = json_response({"ID": made.token_id, "Token": made.text}, status=status)
    response.headers["Cache-Control"] = "no-store"
    return response


def timestamp_of(seconds: int) -> Timestamp:
    """Return the time at which a token expires.

    Raises:
        InvalidArgument: it is out of range.
    """
    if not 0 <= seconds <= _LATEST_S:
        raise InvalidArgument(f"Until: {seconds} is out of range: expected seconds since 1970")
    return Timestamp(seconds * SECOND_NS)


def _token_json(token: DeployToken) -> dict[str, Any]:
    """Return a token without its digest."""
    return {
        "ID": token.id,
        "Name": token.name,
        "Stacks": list(token.stacks),
        "Allow": list(token.allowed),
        "Networks": list(token.networks),
        "ReadOnly": token.is_read_only,
        "CreatedAt": rfc3339(token.meta.created_at),
        "RotatedAt": rfc3339(token.meta.updated_at),
        "ExpiresAt": rfc3339(token.until) if token.until else "",
        "Disabled": token.is_disabled,
    }
