"""Handles requests of ``stack image``: push, list and prune images that the cluster keeps.

They extend the API (docs/reference/images.md). A client sends each blob in chunks to one
manager, and then names the image. The manager brings it to the others, so a push is not
forwarded to the leader. Pruning and the images of nodes need the leader, which reaches all nodes.

*Packs* are the large paths of projects, which are stored like images. A *stored* image is one that
was copied from its registry, and not pushed under a name of the user's.
"""

import asyncio
import contextlib
import sys
from collections.abc import Mapping, Sequence
from datetime import datetime
from http import HTTPStatus
from typing import Any, Final

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.objects import all_members, rfc3339
from cluster.api.error_response import json_response
from cluster.api.payloads.decoding import decode_body
from cluster.api.query import read_number, strict_flag
from cluster.api.request import ApiRequest
from cluster.api.routes.images import ask_registry
from cluster.api.routing import NOT_AUDITED, Routes
from cluster.commands.access.token_scope import denied
from cluster.commands.images.data_images import forget_images
from cluster.commands.images.image_scope import (
    check_push,
    is_open_to,
    owner_of_image,
    preview_for_push,
    stacks_of_image,
)
from cluster.commands.stack_revisions import check_stack_name
from cluster.errors import ClusterError, InvalidArgument, NotFound
from cluster.features.registry.leader import NodeImages
from cluster.features.registry.removal import plan_removal
from cluster.features.registry.storage.replication import CHUNK_BYTES, ImageReplication, used_images
from cluster.model.audit import AuditedChange
from cluster.model.images.pushed_image import (
    PushedImage,
    check_digest,
    check_image_name,
    stored_name,
)
from cluster.model.messages.node_images import BuildPeriod, ImagesOnNode, NodeBuild
from cluster.model.spec_struct import SpecStruct
from cluster.model.units import QUOTED_CHARACTERS, SECOND_NS, Timestamp
from cluster.runtime.computation import compute
from cluster.runtime.log import log
from cluster.runtime.task_group import TaskGroup
from cluster.store.audit_log import record_removed_images

ROUTES = Routes()

_LONGEST_PUSH_ID: Final = 32
_MOST_LENDING_IMAGES: Final = 100
"""A token need not send the layers of so many of its newest images again."""

_PARALLEL_LOOKUPS: Final = 8
_REGISTRIES_TIMEOUT_S: Final = 8.0
_JUST_PUSHED_NS: Final = 600 * SECOND_NS
"""A prune leaves images that were pushed so recently: they may be about to be deployed."""


class _PushBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    name: str = ""
    digest: str = ""


class _RemovalBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    stack: str = ""
    images: tuple[str, ...] = ()
    built: tuple[str, ...] = ()


class _BuildBody(SpecStruct, frozen=True, kw_only=True, gc=False):
    node: str = ""
    engine: str = ""
    began: str = ""
    ended: str = ""
    images: tuple[str, ...] = ()
    is_pushed: bool = False


@ROUTES.add("GET", "/stackyard/images", dashboard="look", is_plain=True)
async def list_images(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the images that were pushed to the cluster; with ``all``, large paths too."""
    # The digest of a large path would confirm a guess at its files.
    with_packs = strict_flag(request.query, "all") and api.caller.sees_values
    kept = (
        image
        for image in api.node.part(ImageReplication).images
        if with_packs or not image.is_packs
    )
    images = sorted(kept, key=lambda image: (image.name, -image.pushed_at))
    state = api.node.replica().view()
    return json_response(
        [{**_image_json(image), "Stacks": stacks_of_image(state, image)} for image in images]
    )


@ROUTES.add("GET", "/stackyard/images/blobs/{digest}", owner="node", tokens="engine")
async def blob_state(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show how much of a blob this manager has.

    With ``name``, clients ask before a long build or push whether they may push under that name.
    For the manifest of an image, ``PushedBy`` names who has pushed it last. If the name ends with
    the digest, the image is to be copied from its registry. ``StoreFor`` then lists the platforms
    to copy, or is null if the managers have all that is needed.

    With ``whole``, the digest is that of an image, and ``Complete`` covers all its blobs.
    ``Inputs`` is that of its last push, and ``IsPushed`` is false for a registry's image.

    A deploy token gets the response that it would get if other stacks had no images.

    Raises:
        InvalidArgument: it is no name of an image.
        PermissionDenied: the caller's deploy token does not cover the name, or has no room left.
    """
    digest = request.parameter("digest")
    images = api.node.part(ImageReplication)
    known = await _known_images(api)
    same = [image for image in known if image.digest == digest]
    pushed = [image for image in same if not image.is_stored]
    newest = max(pushed, key=lambda image: image.pushed_at, default=None)
    if strict_flag(request.query, "whole"):
        is_whole = bool(same) and digest not in await images.files.incomplete()
        inputs = newest.inputs if newest else ""
        return json_response({"Complete": is_whole, "IsPushed": bool(pushed), "Inputs": inputs})
    name = request.query.get("name", "")
    if name.endswith(f"@{digest}"):
        only = images.node_platforms()
        is_served = bool(same) and digest in images.served_digests()
        if pushed or (is_served and not (await images.files.blobs_of(digest, only)).missing):
            return json_response({"StoreFor": None})
        platforms = [f"{platform.os}/{platform.architecture}" for platform in only]
        needs = {
            "StoreFor": platforms,
            "AllAttestations": False,  # The client of 0.7.0 reads this.
        }
        return json_response(needs)
    if name:
        _check_name(api, name)
        if api.caller.token is not None:
            await images.files.check_room(api.caller.token.name)
    if api.caller.token is not None:
        await images.files.grant(api.caller.token.name, [digest], _lending(known, digest))
    state = await images.files.blob(digest, *_sender(api, request))
    content = {"Received": state.received_bytes, "Complete": state.is_complete}
    return json_response({**content, "PushedBy": newest.author} if newest else content)


@ROUTES.add("GET", "/stackyard/images/blobs/{digest}/content", owner="node", tokens="engine")
async def read_blob(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Send a blob, with which a client compares a new build; it may be a part of the ``image``.

    Raises:
        NotFound: this manager lacks it, or the caller's deploy token has neither sent it nor may
            run an image that has it.
    """
    digest = check_digest(request.parameter("digest"))
    files = api.node.part(ImageReplication).files
    token, _ = _sender(api, request)
    if token:
        lending = _lending(await _known_images(api), request.query.get("image", ""))
        await files.grant(token, [digest], lending)
    state = await files.blob(digest, token)
    if not state.is_complete:
        raise NotFound(f"no blob {digest}")
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
    response.content_length = state.received_bytes
    await response.prepare(request.http)
    for offset in range(0, state.received_bytes, CHUNK_BYTES):
        chunk, _ = await files.read(digest, offset, CHUNK_BYTES)
        await response.write(chunk)
    return response


@ROUTES.add(
    "POST", "/stackyard/images/blobs/{digest}", owner="node", audit=NOT_AUDITED, tokens="engine"
)
async def write_blob(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Take a chunk of a blob; the response says where the next one begins.

    ``push`` is the same in all requests of one push, so that a refusal removes only its blobs.
    """
    images = api.node.part(ImageReplication).files
    offset = read_number("offset", request.query.get("offset", ""), "a number of bytes")
    size = read_number("size", request.query.get("size", ""), "a number of bytes")
    digest = check_digest(request.parameter("digest"))
    body = await request.body(is_json=False)
    work = images.write(digest, offset, size, body, *_sender(api, request))
    state = await api.run_to_completion(work)
    return json_response({"Received": state.received_bytes, "Complete": state.is_complete})


@ROUTES.add("POST", "/stackyard/images/push", audit="image push", tokens="engine")
async def push(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Name an image whose blobs are here, and bring it to the other managers.

    With ``stack``, the image was built for that stack. Otherwise the push is explicit. ``inputs``
    is a digest of what it was built from, which is kept for the next build's client.

    Raises:
        InvalidArgument: it is no name of an image, or of a stack.
        PermissionDenied: the caller's deploy token does not cover the name or the stack, or has
            too many images.
    """
    images = api.node.part(ImageReplication)
    wanted = await request.decoded(decode_body, _PushBody)
    if not wanted.name:
        raise InvalidArgument("Name: is missing")
    name = wanted.name
    is_copy = name.endswith(f"@{wanted.digest}")
    if is_copy:  # a copy from a registry replaces nobody's image
        name = stored_name(name, wanted.digest)
        check_image_name(name)
    else:
        _check_name(api, name)
    check_digest(wanted.digest)
    if inputs := request.query.get("inputs", ""):
        check_digest(inputs)
    who = api.caller.name
    token = api.caller.token
    before = images.images
    stacks = () if token is None else token.stacks
    built_for = _stack_of_build(api, request)
    if token is not None and token.previews is not None and not is_copy:
        built_for = preview_for_push(token, api.node.replica().view(), name, built_for)
        stacks = (built_for,)
    lending = _lending(await _known_images(api), wanted.digest) if token else ()
    pushing = images.push(
        name, wanted.digest, who, stacks, built_for, group=api.group, lending=lending, inputs=inputs
    )
    result = await api.run_to_completion(pushing)
    pushed = result.image
    former = [
        image for image in before if image.name == pushed.name and image.token == pushed.token
    ]
    newest = max(former, key=lambda image: image.pushed_at, default=None)
    is_change = newest is None or newest.digest != wanted.digest  # clients ask until all have it
    if is_change and not pushed.is_packs:  # the deployment that names packs is recorded
        await _record(api, pushed, is_new=newest is None)
    counts = {"Managers": result.managers, "Copies": result.copies, "Pending": result.pending}
    return json_response({**_image_json(result.image), **counts, "Warnings": result.refusals})


@ROUTES.add("POST", "/stackyard/images/prune", audit="image prune")
async def prune(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove unused images from managers and engines.

    Managers keep the images of revisions, and of services with data or a profile. Nodes keep those
    of revisions and data only if they could not pull them again.
    """
    _ = api.store  # only the leader reaches all nodes
    images = api.node.part(ImageReplication)
    unused, freed = await api.run_to_completion(images.remove_unused(_JUST_PUSHED_NS))
    removed = [image for image in unused if not image.is_packs]
    queries = api.node.leading_part(NodeImages)
    used = used_images(api.store.view())
    counted = await queries.node_images(used.all, used.spare, prune=False) if used.spare else ()
    present = {image for node in counted for image in node.answer.spare}
    logins = {image: used.spare[image] for image in present & used.spare.keys()}
    pullable = await _can_be_pulled(api, logins)
    used = used_images(api.store.view())  # a rollback may have begun meanwhile
    kept = used.spare.keys() - pullable
    nodes = await api.run_to_completion(queries.node_images(used.needed | kept, kept, prune=True))
    # Nothing must be written before this point, as the disk may have been full.
    await images.files.save_if_possible()
    if removed:
        names = [image.name for image in removed]
        author = api.author
        action = api.action
        await api.store.update(lambda tx: record_removed_images(tx, author, action, names))
    return json_response(
        {
            "Removed": [_image_json(image) for image in removed],
            "FreedBytes": freed,
            "Nodes": [_node_json(node) for node in nodes],
        }
    )


@ROUTES.add("POST", "/stackyard/images/remove", audit="image remove")
async def remove(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove the ``Images`` of a ``Stack`` from managers and engines, also those of its revisions.

    An image that exists only on a node stays there, unless it is among the ``Built`` ones. ``Kept``
    names the images that stay because a service or another stack uses them.
    """
    store = api.store
    wanted = await request.decoded(decode_body, _RemovalBody)
    if not wanted.images:
        return json_response({"Removed": [], "Kept": [], "Nodes": []})
    images = api.node.part(ImageReplication)
    await api.node.ensure_current()
    plan = plan_removal(store.view(), images.images, wanted.stack, wanted.images, wanted.built)
    await api.run_to_completion(images.remove(plan.records))
    if plan.records:
        names = [image.name for image in plan.records]
        author = api.author
        action = api.action
        await store.update(lambda tx: record_removed_images(tx, author, action, names))
    await store.update(lambda tx: forget_images(tx, wanted.stack, wanted.images))
    queries = api.node.leading_part(NodeImages)
    nodes = await api.run_to_completion(queries.remove(plan))
    return json_response(
        {
            "Removed": [_image_json(image) for image in plan.records],
            "Kept": plan.kept,
            "Nodes": [_node_json(node) for node in nodes],
        }
    )


@ROUTES.add("POST", "/stackyard/images/built", audit=NOT_AUDITED)
async def note_build(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Let a ``Node`` whose ``Engine`` has built ``Images`` clean up after that build later.

    Raises:
        InvalidArgument: ``Began`` or ``Ended`` is no time.
    """
    queries = api.node.leading_part(NodeImages)
    sent = await request.decoded(decode_body, _BuildBody)
    if sent.node:
        period = BuildPeriod(
            began_at=_moment("Began", sent.began), ended_at=_moment("Ended", sent.ended)
        )
        build = NodeBuild(
            engine_id=sent.engine, period=period, images=sent.images, is_pushed=sent.is_pushed
        )
        await queries.note_build(sent.node, build)
    return json_response({})


@ROUTES.add("GET", "/stackyard/images/nodes", dashboard="look", is_plain=True)
async def list_nodes(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show how many images each node's engine has, and how many a prune would remove."""
    needed = used_images(api.store.view()).needed
    nodes = await api.node.leading_part(NodeImages).node_images(needed, prune=False)
    return json_response([_node_json(node) for node in nodes])


def _moment(member: str, text: str) -> Timestamp:
    with contextlib.suppress(ValueError, OverflowError):
        moment = int(datetime.fromisoformat(text).timestamp() * SECOND_NS)
        if 0 <= moment <= sys.maxsize:
            return Timestamp(moment)
    raise InvalidArgument(
        f"{member}: {text[:QUOTED_CHARACTERS]!r} is no time such as 2026-01-31T12:00:00Z"
    )


async def _can_be_pulled(api: RequestContext, logins: Mapping[str, str]) -> set[str]:
    """Return those images that the managers or their registry still have, given their logins."""
    pushed = api.node.part(ImageReplication).served_digests()
    found = {image for image in logins if image.partition("@")[2] in pushed}
    waiting = iter(sorted(logins.keys() - found))

    async def ask() -> None:
        for image in waiting:
            with contextlib.suppress(ClusterError):
                if (await ask_registry(api, image, logins[image])).status == HTTPStatus.OK:
                    found.add(image)

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_REGISTRIES_TIMEOUT_S), TaskGroup() as group:
            for _ in range(_PARALLEL_LOOKUPS):
                group.create_task(ask())
    return found


async def _record(api: RequestContext, image: PushedImage, *, is_new: bool) -> None:
    """Record a push in the audit log.

    The push is valid even if that fails.
    """
    change = AuditedChange(
        deed="created" if is_new else "updated", kind="image", name=image.name, note=image.digest
    )
    stack = "" if image.is_stored else owner_of_image(api.node.replica().view(), image.name)
    log.info("image pushed", who=api.author.name, image=image.name, digest=image.digest)
    await api.record_on_leader(api.action, stack, change)


async def _known_images(api: RequestContext) -> Sequence[PushedImage]:
    """Return the kept images; for a deploy token, only those that are open to it."""
    images = api.node.part(ImageReplication)
    token = api.caller.token
    if token is None:
        return images.images
    state = api.node.replica().view()
    return await compute(lambda: [one for one in images.images if is_open_to(token, state, one)])


def _lending(known: Sequence[PushedImage], digest: str) -> Sequence[str]:
    """Return the digests of the images whose blobs a token need not send, the likeliest first."""
    in_order = sorted(known, key=lambda image: (image.digest != digest, -image.pushed_at))
    return list(dict.fromkeys(image.digest for image in in_order))[:_MOST_LENDING_IMAGES]


def _check_name(api: RequestContext, name: str) -> None:
    check_image_name(name)
    if api.caller.token is not None:
        state = api.node.replica().view()
        images = api.node.part(ImageReplication).images
        check_push(api.caller.token, state, images, name)


def _stack_of_build(api: RequestContext, request: ApiRequest) -> str:
    """Return the stack for which a pushed image was built, "" for none."""
    stack = request.query.get("stack", "")
    token = api.caller.token
    if stack:
        check_stack_name(stack)
    if stack and token is not None and not token.covers(stack):
        raise denied(token, f"push images for stack {stack}")
    return stack


def _sender(api: RequestContext, request: ApiRequest) -> tuple[str, str]:
    """Return the name of the caller's token, "" for an administrator, and the ID of its push."""
    token = api.caller.token
    token_name = token.name if token else ""
    return token_name, request.query.get("push", "")[:_LONGEST_PUSH_ID]


def _image_json(image: PushedImage) -> dict[str, Any]:
    return {
        "Name": image.name,
        "Digest": image.digest,
        "Size": image.size_bytes,
        "PushedAt": rfc3339(image.pushed_at),
        "Author": image.author,
        "Platforms": [{"Architecture": p.architecture, "OS": p.os} for p in image.platforms],
    }


def _node_json(found: ImagesOnNode) -> dict[str, Any]:
    return {"NodeID": found.node_id, "Node": found.node, **all_members(found.answer)}
