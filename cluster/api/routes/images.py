"""Returns digests of images: of those that were pushed to the cluster, and of those in registries.

`stack deploy` and the stock client resolve a tag to its digest before they deploy. The local engine
queries registries for them. Digests are all that deploy tokens get from the engine.
"""

import asyncio
import re
from http import HTTPStatus
from ipaddress import ip_address
from typing import Final, NamedTuple
from urllib.parse import quote

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.error_response import (
    error_response,
    json_response,
    message_response,
    raw_json_response,
)
from cluster.api.query import strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.api.versions import OLDEST
from cluster.commands.access.token_scope import denied
from cluster.commands.images.image_choice import ImageChoice, Purpose
from cluster.commands.images.image_scope import check_lookup, choice_for, is_open_to
from cluster.commands.images.private_images import KnownImages, is_image_id
from cluster.errors import ClusterError, InvalidArgument, NotFound, NotManager
from cluster.model.images.image_origin import (
    image_origin,
    origin_source,
    registry_host,
    repository,
    tagged_name,
)
from cluster.model.images.pushed_image import PushedImage
from cluster.model.placement import Platform
from cluster.model.spec_struct import Json, kept
from cluster.model.token import DeployToken
from cluster.runtime.computation import compute
from cluster.runtime.task_group import TaskGroup
from cluster.store.state import ClusterState
from stack.engine_api.built_images import run_name
from stack.engine_api.well_known import MAX_LOOKUPS, REGISTRY_AUTH_HEADER

ROUTES = Routes()
TOKEN_ROUTES = Routes()

_IMAGE_NAME: Final = re.compile(r"[\w\[][\w.:\[\]-]*(/\w[\w.:-]*)*(@[\w:]+)?", re.ASCII)

_LOOKUP_S: Final = 50.0
"""A silent registry must not delay the other images beyond the minute that the client waits."""


# It does more than read: the engine calls the registry that the request names.
@ROUTES.add("GET", "/distribution/{image}/json", owner="node", audit=NOT_AUDITED, tokens="engine")
async def digest(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Return the digest of a pushed image, or let the local engine query a registry for it.

    With ``stack``, a pushed image must be usable by that stack. Otherwise it must be usable by all
    stacks that the caller may deploy. ``built`` says that the stack's files can build the image,
    and ``run`` that it is for a one-off task; see `cluster.commands.images.image_choice`. With
    ``pushed`` no registry is asked.

    Raises:
        NotFound: with ``pushed``, if no such image was pushed.
        PermissionDenied: for a deploy token: it may not look the pushed image up, or the
            registry is an address of the node itself or of its link.
    """
    is_built = strict_flag(request.query, "built")
    return await _look_up(api, request, request.parameters["image"], is_built=is_built)


@ROUTES.add("GET", "/stackyard/digests", owner="node", audit=NOT_AUDITED, tokens="engine")
async def digests(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Look several images up side by side, as registries are slow.

    ``images`` is a JSON object that says of each image whether it is ``built``. The response has
    the Status and the Content that `digest` would send for each. The rest is as for `digest`.
    """
    with InvalidArgument.wraps("images", msgspec.DecodeError):
        images = msgspec.json.decode(request.query.get("images", ""), type=dict[str, bool])
    if len(images) > MAX_LOOKUPS:
        raise InvalidArgument(f"images: {len(images)} exceed the limit of {MAX_LOOKUPS}")
    results: Json = {}

    async def look_up(image: str) -> None:
        try:
            if not _IMAGE_NAME.fullmatch(image):  # it becomes a part of a path of the engine
                raise InvalidArgument("invalid reference format")
            async with asyncio.timeout(_LOOKUP_S):
                response = await _look_up(api, request, image, is_built=images[image])
        except ClusterError as error:
            response = error_response(error)
        except TimeoutError:
            text = f"no response within {_LOOKUP_S:g} s"
            response = message_response(HTTPStatus.GATEWAY_TIMEOUT, text)
        assert isinstance(response.body, bytes)
        results[image] = {"Status": response.status, "Content": response.body.decode()}

    async with TaskGroup() as group:
        for image in images:
            group.create_task(look_up(image))
    return json_response(results)


async def _look_up(
    api: RequestContext, request: ApiRequest, image: str, *, is_built: bool
) -> web.Response:
    token = api.caller.token
    purpose = Purpose(
        stack=request.query.get("stack", ""),
        is_built=is_built,
        is_run=strict_flag(request.query, "run"),
    )
    if (choice := _chosen_image(api, image, purpose)) is not None:
        return json_response(_choice_json(choice, token))
    if strict_flag(request.query, "pushed"):
        raise NotFound(f"image {image} was not pushed to the cluster")
    login = request.http.headers.get(REGISTRY_AUTH_HEADER, "")
    if token is not None:
        check_registry(token, api.state, image)
        return await ask_registry(api, image, login)
    tokens = sorted({one.token for one in _pushed_under_name(api, image) if one.token})
    answer = await ask_registry(api, image, login)
    if not tokens or answer.status == HTTPStatus.OK or not isinstance(answer.body, bytes):
        return answer
    reason = msgspec.json.decode(answer.body).get("message", "")
    hint = (
        f"deploy token {', '.join(tokens)} has pushed {tagged_name(image)} for its own stacks only"
    )
    if "stack" not in request.query:
        hint += ", and this client did not specify a stack"
    return json_response({"message": f"{reason}; {hint}"}, status=answer.status)


class NewestImage(NamedTuple):
    """What a tag stands for now."""

    digest: str
    platforms: tuple[Platform, ...]


async def newest_image(
    api: RequestContext, stack: str, image: str, login: str
) -> NewestImage | None:
    """Return what an image's tag stands for now, None if its registry does not say.

    `stack` is the stack of the service that runs the image, and `login` the encoded credentials for
    the registry. Both may be "".

    Raises:
        PermissionDenied: as for `digest`.
    """
    token = api.caller.token
    if (choice := _chosen_image(api, image, Purpose(stack))) is not None:
        pushed = choice.image
        return NewestImage(pushed.digest, tuple(p for p in pushed.platforms if p.architecture))
    if token is not None:
        check_registry(token, api.state, image)
    answer = await ask_registry(api, image, login)
    if answer.status != HTTPStatus.OK or not isinstance(answer.body, bytes):
        return None
    content = msgspec.json.decode(answer.body)
    platforms = (
        Platform(architecture=one.get("architecture", ""), os=one.get("os", ""))
        for one in content.get("Platforms") or ()
    )
    return NewestImage(
        str(content["Descriptor"]["digest"]), tuple(one for one in platforms if one.architecture)
    )


async def ask_registry(api: RequestContext, image: str, login: str) -> web.Response:
    """Let the local engine ask the registry of an image for its digest."""
    path = await api.engine.path_for(f"/distribution/{quote(image, safe='/:@')}/json")
    headers = {REGISTRY_AUTH_HEADER: login} if login else {}
    async with api.engine.stream("GET", path, headers=headers) as answer:
        return raw_json_response(await answer.read(), status=answer.status)


def _pushed_under_name(api: RequestContext, image: str) -> tuple[PushedImage, ...]:
    """Return the images that were pushed under a name; workers know none."""
    try:
        return api.node.manager().pushed_images(image)
    except NotManager:
        return ()


def _chosen_image(api: RequestContext, image: str, purpose: Purpose) -> ImageChoice | None:
    """Choose among the pushed images of this name that the stack, or else the caller, may use."""
    token = api.caller.token
    stack = purpose.stack
    if token is not None and stack and not token.covers(stack):
        raise denied(token, f"look up images of stack {stack}")
    if not _pushed_under_name(api, image) and not _pushed_under_name(api, run_name(image)):
        return None
    state = api.node.replica().view()

    def known_to_caller(name: str) -> list[PushedImage]:
        pushed = _pushed_under_name(api, name)
        return [one for one in pushed if token is None or is_open_to(token, state, one)]

    stacks = (stack,) if stack or token is None else token.stacks
    choice = choice_for(state, known_to_caller, image, stacks, purpose)
    if choice is not None and token is not None:
        check_lookup(token, state, choice.image)
    return choice


def _choice_json(choice: ImageChoice, token: DeployToken | None) -> Json:
    """Show a chosen image as a registry's; a deploy token learns no name of another stack."""
    pushed = choice.image
    may_name_stack = token is None or token.covers(choice.other_stack)
    return {
        "Descriptor": {"digest": pushed.digest, "size": pushed.size_bytes},
        "Platforms": [{"architecture": one.architecture, "os": one.os} for one in pushed.platforms],
        "IsPushed": True,
        **kept(
            KeepsRunning=choice.keeps_running,
            Remark=choice.remark,
            OtherStack=choice.other_stack if may_name_stack else "",
        ),
    }


@TOKEN_ROUTES.add("GET", "/images/{image}/json", owner="node", tokens="engine")
async def local_digests(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show the digests that an image of the engine has in its repository, and nothing else.

    An image that is named by its ID, or is private to another stack, is reported as missing.
    """
    image = request.parameters["image"]
    token = api.caller.token
    assert token is not None
    known = KnownImages(api.node.replica().view(), token, api.node.manager().image_records())
    is_hidden = await compute(lambda: not known.is_own(image) and bool(known.private_in(image)))
    answer = await api.engine.request("GET", f"/images/{image}/json")
    if is_hidden or is_image_id(image) or answer.status != HTTPStatus.OK:
        raise NotFound(f"No such image: {image}")
    info = await api.engine.request("GET", "/info")
    version = await api.engine.newest_version() or OLDEST
    origin = image_origin(answer.json(), origin_source(info.json(), version))
    digests = [one for one in origin.digests if repository(one) == repository(image)]
    return json_response({"RepoDigests": digests})


def check_registry(token: DeployToken, state: ClusterState, image: str) -> None:
    """Check that a token does not make a manager call its own ports.

    A registry at a local address is allowed if the token's stacks already use it. Names are not
    resolved: the engine does that itself, and may get another address.

    Raises:
        PermissionDenied: the image's registry is such an address.
    """
    host = registry_host(image)
    if not is_near(host):
        return
    containers = (service.spec.task_template.container_spec for service in state.services)
    if host not in {registry_host(one.image) for one in containers if one is not None}:
        raise denied(
            token,
            f"make a manager connect to {host}",
            "deploy without a digest (--resolve-image never), or use another registry address",
        )


def is_near(registry: str) -> bool:
    """Whether a registry's host is localhost, or a loopback, link-local or unspecified address."""
    host = re.sub(r":[0-9]*$", "", registry).strip("[]")
    if host == "localhost" or host.endswith(".localhost"):
        return True
    try:
        address = ip_address(host)
    except ValueError:
        return False
    address = getattr(address, "ipv4_mapped", None) or address
    return address.is_loopback or address.is_link_local or address.is_unspecified
