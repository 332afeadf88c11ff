"""Handles requests for deploy tokens, an extension of the API (docs/design/tokens.md)."""

from http import HTTPStatus
from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import rfc3339
from cluster.api.error_response import empty_response, json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.payloads.services import service_spec_of
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes
from cluster.ca.authority import new_root_ca
from cluster.ca.chain import digest_of
from cluster.commands.access.project_grants import permissions_for, reasons_for
from cluster.commands.access.tokens import (
    Credential,
    confirm_token,
    create_token,
    find_token,
    grant_to_token,
    limit_to_previews,
    make_remote,
    remove_token,
    revoke_from_token,
    rotate_token,
)
from cluster.errors import InvalidArgument, PermissionDenied
from cluster.model.services.service import ServiceSpec
from cluster.model.spec_struct import SpecStruct
from cluster.model.token import DeployToken, PreviewLimits, RemoteKey
from cluster.model.units import MIB_BYTES, SECOND_NS, DurationNs, Timestamp
from cluster.store.transaction import Transaction
from stack.engine_api.previews import PREVIEWS_ONLY
from stack.engine_api.well_known import PERSONAL

ROUTES = Routes()
_LATEST_S: Final = 253_402_300_799  # the end of the year 9999

_DEFAULT_PREVIEWS: Final = 10
_DEFAULT_MEMORY_BYTES: Final = 8192 * MIB_BYTES
_DEFAULT_SERVICE_BYTES: Final = 512 * MIB_BYTES  # enough for most databases and applications
_DEFAULT_LIFETIME_NS: Final = 7 * 24 * 3600 * SECOND_NS


class _PreviewsBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    """The limits of a token for previews, in bytes and ns."""

    max_count: int = _DEFAULT_PREVIEWS
    max_memory: int = _DEFAULT_MEMORY_BYTES
    default_memory: int | None = None
    max_lifetime: DurationNs = _DEFAULT_LIFETIME_NS


class TokenBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A token to create; it never expires if `until`, in seconds since 1970, is 0."""

    name: str = ""
    stacks: tuple[str, ...] = ()
    allow: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    until: int = 0
    read_only: bool = False
    remote: bool = False
    addresses: tuple[str, ...] = ()
    services: tuple[dict[str, Any], ...] = ()  # specs; it also gets the permissions that they need
    previews: _PreviewsBody | None = None


class _RightsBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Rights of a token; the members are those of `TokenBody`."""

    stacks: tuple[str, ...] = ()
    allow: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()


class _GrantBody(_RightsBody, frozen=True, kw_only=True, gc=False):
    """Further rights of a token, with those that some services need."""

    services: tuple[dict[str, Any], ...] = ()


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
    wanted = await request.decoded(decode_body, TokenBody)
    until = timestamp_of(wanted.until)
    specs = _specs_of(wanted.services, request)
    needed = permissions_for(specs, wanted.stacks)
    allowed = [word for word in (*wanted.allow, *needed) if word not in (PREVIEWS_ONLY, PERSONAL)]
    is_for_previews = wanted.previews is not None or PREVIEWS_ONLY in wanted.allow

    def create(tx: Transaction) -> Credential:
        made = create_token(
            tx,
            wanted.name,
            api.new_id,
            stacks=wanted.stacks,
            until=until,
            allowed=tuple(allowed),
            networks=wanted.networks,
            read_only=wanted.read_only,
            is_personal=PERSONAL in wanted.allow,
            issued_by=api.caller.name,
        )
        _check_not_of_team(api, tx, made.token_id)
        if is_for_previews:
            limit_to_previews(tx, made.token_id, _limits_of(wanted.previews or _PreviewsBody()))
        if wanted.remote:
            new = new_root_ca(tx.now)  # any self-signed certificate will do: clients pin it
            key = RemoteKey(certificate_pem=new.cert_pem, key_pem=new.key_pem)
            make_remote(tx, made.token_id, key, wanted.addresses)
        return made

    made = await store.update(create)
    return _shown_once(api, made, HTTPStatus.CREATED, _reasons_json(specs, wanted.stacks))


@ROUTES.add("POST", "/stackyard/tokens/{id}/grant", audit="token grant")
async def widen_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Give a deploy token further stacks, permissions or networks, and show it."""
    store = api.store
    text = request.parameter("id")
    wanted = await request.decoded(decode_body, _GrantBody)
    specs = _specs_of(wanted.services, request)
    stacks = (*find_token(api.state, text).stacks, *wanted.stacks)
    allowed = (*wanted.allow, *permissions_for(specs, stacks))
    await store.update(
        lambda tx: grant_to_token(
            tx, text, stacks=wanted.stacks, allowed=allowed, networks=wanted.networks
        )
    )
    shown = _token_json(find_token(api.state, text))
    return json_response({**shown, **_reasons_json(specs, stacks)})


@ROUTES.add("POST", "/stackyard/tokens/{id}/revoke", audit="token revoke")
async def narrow_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Take stacks, permissions or networks from a deploy token, and show it."""
    store = api.store
    text = request.parameter("id")
    wanted = await request.decoded(decode_body, _RightsBody)
    await store.update(
        lambda tx: revoke_from_token(
            tx, text, stacks=wanted.stacks, allowed=wanted.allow, networks=wanted.networks
        )
    )
    return json_response(_token_json(find_token(api.state, text)))


@ROUTES.add("POST", "/stackyard/tokens/{id}/rotate", audit="token rotate")
async def renew_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Replace the secret of a deploy token."""
    store = api.store
    text = request.parameter("id")
    until_s = await request.decoded(lambda body: decode_body(body or b"{}", _RotationBody).until)
    until = None if until_s is None else timestamp_of(until_s)

    def rotate(tx: Transaction) -> Credential:
        _check_not_of_team(api, tx, text)
        return rotate_token(tx, text, api.new_id, until=until, issued_by=api.caller.name)

    return _shown_once(api, await store.update(rotate), HTTPStatus.OK, {})


@ROUTES.add("POST", "/stackyard/tokens/{id}/confirm", audit="token confirm")
async def enable_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Confirm a deploy token that was disabled by a restore."""
    text = request.parameter("id")
    await api.store.update(lambda tx: confirm_token(tx, text))
    return empty_response(HTTPStatus.NO_CONTENT)


@ROUTES.add("DELETE", "/stackyard/tokens/{id}", audit="token rm")
async def delete_token(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a deploy token."""
    text = request.parameter("id")
    await api.store.update(lambda tx: remove_token(tx, text))
    return empty_response(HTTPStatus.NO_CONTENT)


def _specs_of(services: tuple[dict[str, Any], ...], request: ApiRequest) -> list[ServiceSpec]:
    return [service_spec_of(tree, request.version) for tree in services]


def _reasons_json(specs: list[ServiceSpec], stacks: tuple[str, ...]) -> dict[str, Any]:
    """Return the member that says which settings need which permissions, if services were sent."""
    reasons = [
        {"Allow": permission, "Name": service, "Member": need.place, "Message": need.setting}
        for permission, service, need in reasons_for(specs, stacks)
    ]
    return {"Reasons": reasons} if specs else {}


def _check_not_of_team(api: RequestContext, tx: Transaction, text: str) -> None:
    """Refuse to hand a personal token to a person, who could then act under another name."""
    if api.caller.person is not None and find_token(tx.state, text).is_personal:
        raise PermissionDenied(
            f"{api.caller.name} may not create or rotate personal tokens: ask somebody who has an"
            " SSH login on a manager"
        )


def _limits_of(wanted: _PreviewsBody) -> PreviewLimits:
    default_bytes = wanted.default_memory
    if default_bytes is None:
        default_bytes = min(_DEFAULT_SERVICE_BYTES, wanted.max_memory)
    return PreviewLimits(
        most_previews=wanted.max_count,
        most_memory_bytes=wanted.max_memory,
        default_memory_bytes=default_bytes,
        longest_lifetime_ns=wanted.max_lifetime,
    )


def _shown_once(
    api: RequestContext, made: Credential, status: int, more: dict[str, Any]
) -> web.Response:
    shown = _token_json(find_token(api.state, made.token_id))
    response = json_response({**shown, **more, "Token": made.text}, status=status)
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
    shown: dict[str, Any] = {
        "ID": token.id,
        "Name": token.name,
        "Stacks": list(token.stacks),
        "Allow": list(token.allowed),
        "Networks": list(token.networks),
        "ReadOnly": token.is_read_only,
        "Personal": token.is_personal,
        "CreatedAt": rfc3339(token.meta.created_at),
        "RotatedAt": rfc3339(token.meta.updated_at),
        "IssuedBy": token.issued_by,
        "ExpiresAt": rfc3339(token.until) if token.until else "",
        "Disabled": token.is_disabled,
        "Fingerprint": digest_of(token.remote_key.certificate_pem) if token.remote_key else "",
        "Addresses": list(token.addresses),
    }
    if token.previews is not None:
        shown["Previews"] = {
            "MaxCount": token.previews.most_previews,
            "MaxMemory": token.previews.most_memory_bytes,
            "DefaultMemory": token.previews.default_memory_bytes,
            "MaxLifetime": token.previews.longest_lifetime_ns,
        }
    return shown
