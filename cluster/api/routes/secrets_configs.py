"""Handles requests for secrets and configs; the code calls both of them files."""

import contextlib
import hashlib
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, Final

import msgspec
from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.convert.hidden_digests import shown_file, shown_name
from cluster.api.convert.objects import common_members
from cluster.api.error_response import empty_response, json_response
from cluster.api.filters import Filters
from cluster.api.payloads.decoding import parse_body
from cluster.api.payloads.secrets_configs import check_templating, file_spec_of
from cluster.api.query import lenient_flag, object_version
from cluster.api.request import ApiRequest
from cluster.api.routing import Routes, computed
from cluster.commands.files import File, FileKind, FileSpec, files_of_kind, with_digest
from cluster.commands.lookup import find_file
from cluster.commands.secrets_configs import create_file, remove_file, update_file
from cluster.errors import NotFound
from cluster.model.services.secrets_configs import ConfigSpec, Secret, SecretSpec
from cluster.model.stack import stack_of
from cluster.model.token import DeployToken
from cluster.store.state import ClusterState
from stack.engine_api.content_digest import without_digest
from stack.engine_api.project_files import archived_paths, unpack

ROUTES = Routes()
_SPECS: Final[Mapping[FileKind, type[FileSpec]]] = {"secret": SecretSpec, "config": ConfigSpec}
_FILTERS = ("id", "name", "names", "label")


@ROUTES.add("GET", "/secrets", tokens="stack", dashboard="look")
@ROUTES.add("GET", "/configs", tokens="stack", dashboard="look")
@computed
def list_files(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """List the secrets or configs that match the filters.

    With ``checksums`` the archives of project files that are in use have their SHA-256, for callers
    who could read them through a service anyway. The checksum is not stored in a label, as it is
    quick to compute. With ``files`` they have the names of their files by path, for these callers.
    """
    state = api.state
    filters = Filters.parse(request.query.get("filters"), _FILTERS)
    wants_checksums = lenient_flag(request.query, "checksums") and api.caller.sees_values
    wants_files = lenient_flag(request.query, "files") and api.caller.sees_values
    shown = []
    for stored in files_of_kind(state, _kind(request)):
        file = stored if api.caller.sees_values else shown_file(stored)
        if not _fits(file, filters):
            continue
        entry = file_json(file)
        if wants_checksums and _is_own_archive_in_use(state, file, api.caller.token):
            entry["Checksum"] = hashlib.sha256(file.spec.data).hexdigest()
        if wants_files and _is_own_archive_in_use(state, file, api.caller.token):
            entry["Files"] = _file_names(file)
        shown.append(entry)
    return json_response(shown)


def _file_names(file: File) -> dict[str, list[str]]:
    """Return the files and links in each directory of an archive; none if it is invalid."""
    names: dict[str, list[str]] = {}
    with contextlib.suppress(ValueError):
        for entry in unpack(file.spec.data):
            if entry.path and entry.kind != "directory":
                names.setdefault(entry.top, []).append(entry.path)
    return names


def _is_own_archive_in_use(state: ClusterState, file: File, token: DeployToken | None) -> bool:
    """Whether a secret holds project files that a service has, in a stack of the caller."""
    if not archived_paths(file.spec.labels):
        return False
    is_own = token is None or token.covers(stack_of(file.spec.labels))
    return is_own and state.services.count("secret", file.id) > 0


@ROUTES.add("GET", "/secrets/{id}", tokens="stack", dashboard="look")
@ROUTES.add("GET", "/configs/{id}", tokens="stack", dashboard="look")
@computed
def inspect_file(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Show one secret or config."""
    kind = _kind(request)
    text = request.parameter("id")
    if api.caller.sees_values:
        return json_response(file_json(find_file(api.state, kind, text)))
    named = [file for file in files_of_kind(api.state, kind) if shown_name(file) == text]
    if not named and without_digest(text.lower()) != text.lower():  # it may be a guess
        raise NotFound(f"{kind} {text} not found")
    file = named[0] if named else find_file(api.state, kind, text)
    return json_response(file_json(shown_file(file)))


@ROUTES.add("POST", "/secrets/create", audit="secret create", tokens="stack")
@ROUTES.add("POST", "/configs/create", audit="config create", tokens="stack")
async def make_file(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Create a secret or config."""
    store = api.leased_store(request)
    kind = _kind(request)
    spec = await request.decoded(lambda body: with_digest(_decode_spec(body, kind)))
    check_templating(spec, request.version)
    api.check_own(kind, spec.name, spec.labels)
    file_id = api.new_id()
    await store.update(lambda tx: create_file(tx, spec, file_id))
    return json_response({"ID": file_id}, status=HTTPStatus.CREATED)


@ROUTES.add("POST", "/secrets/{id}/update", audit="secret update", tokens="stack")
@ROUTES.add("POST", "/configs/{id}/update", audit="config update", tokens="stack")
async def change_file(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Update the labels of a secret or config, or the content of one that belongs to a stack."""
    store = api.leased_store(request)
    kind = _kind(request)
    text = request.parameter("id")
    version = object_version(request.query, kind)
    spec = await request.decoded(_decode_spec, kind)
    await store.update(lambda tx: update_file(tx, text, version, spec, api.new_id))
    return empty_response()


@ROUTES.add("DELETE", "/secrets/{id}", audit="secret rm", tokens="stack")
@ROUTES.add("DELETE", "/configs/{id}", audit="config rm", tokens="stack")
async def delete_file(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
    """Remove a secret or config."""
    kind = _kind(request)
    text = request.parameter("id")
    await api.leased_store(request).update(lambda tx: remove_file(tx, kind, text))
    return empty_response(HTTPStatus.NO_CONTENT)


def _decode_spec(body: bytes, kind: FileKind) -> FileSpec:
    return file_spec_of(parse_body(body), _SPECS[kind])


def _kind(request: ApiRequest) -> FileKind:
    return "secret" if request.path.startswith("/secrets") else "config"


def file_json(file: File) -> dict[str, Any]:
    """Return a secret or config as the API shows it; a secret never has its data."""
    spec = file.without_data().spec if isinstance(file, Secret) else file.spec
    shown = {"Spec": msgspec.to_builtins(spec)}
    shown["Spec"].setdefault("Labels", {})
    return common_members(file.id, file.meta) | shown


def _fits(item: File, filters: Filters) -> bool:
    return (
        filters.one_starts("id", item.id)
        and filters.one_starts("name", item.spec.name)
        and filters.one_is("names", item.spec.name)
        and filters.labels_fit("label", item.spec.labels)
    )
