"""Decodes requests to create or update a service."""

from typing import Any

import msgspec

from cluster.api.payloads.decoding import convert_tree, parse_body
from cluster.api.payloads.swap import SWAP_SINCE, with_swap_in_label
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument, Unimplemented
from cluster.model.registry_login import RegistryAuth, decode_registry_auth
from cluster.model.service import ServiceMode, ServiceSpec
from cluster.model.spec_struct import SpecStruct

_NETWORKS_MOVED = ApiVersion(1, 44)


class _OtherRuntimes(SpecStruct, frozen=True, kw_only=True, gc=False):
    container_spec: Any = None
    plugin_spec: Any = None
    network_attachment_spec: Any = None
    runtime: str = ""


class _OtherMembers(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Members that a client may send, but that the model's spec does not have."""

    task_template: _OtherRuntimes = _OtherRuntimes()
    mode: ServiceMode = ServiceMode()


def decode_service_spec(body: bytes, version: ApiVersion) -> ServiceSpec:
    """Return the spec in a request's body.

    Raises:
        InvalidArgument: not a spec, or a member of a wrong type, which the message names.
        Unimplemented: a kind of service that is not supported.
    """
    return service_spec_of(parse_body(body), version)


def service_spec_of(tree: Any, version: ApiVersion) -> ServiceSpec:
    """Return a spec from plain values; errors as with `decode_service_spec`."""
    if version >= SWAP_SINCE:
        tree = with_swap_in_label(tree)
    others = convert_tree(tree, _OtherMembers)
    _check_mode(others.mode)
    _check_runtime(others.task_template)
    spec = convert_tree(tree, ServiceSpec)
    if spec.networks and not spec.task_template.networks:
        template = msgspec.structs.replace(spec.task_template, networks=spec.networks)
        spec = msgspec.structs.replace(spec, task_template=template)
    if version >= _NETWORKS_MOVED:  # they are shown in the template only, but never dropped
        spec = msgspec.structs.replace(spec, networks=())
    return spec


def decode_login(encoded: str) -> RegistryAuth | None:
    """Return a service's credentials for its registry; an empty object removes them."""
    has_login = encoded and any(decode_registry_auth(encoded).values())
    return RegistryAuth(encoded=encoded) if has_login else None


def _check_mode(mode: ServiceMode) -> None:
    members = zip(mode.__struct_fields__, mode.__struct_encode_fields__, strict=True)
    given = [encoded for name, encoded in members if getattr(mode, name) is not None]
    if len(given) > 1:
        raise InvalidArgument(
            f"Mode: must specify only one service mode, not {' and '.join(given)}"
        )


def _check_runtime(template: _OtherRuntimes) -> None:
    if template.plugin_spec is not None or template.runtime == "plugin":
        raise Unimplemented("TaskTemplate.PluginSpec: plugin services are not supported")
    if template.network_attachment_spec is not None or template.runtime == "attachment":
        raise Unimplemented(
            "TaskTemplate.NetworkAttachmentSpec: network attachments cannot be created as services"
        )
    if template.runtime not in {"", "container"}:
        raise InvalidArgument(f"TaskTemplate.Runtime: {template.runtime!r} is not container")
    if template.container_spec is None:
        raise InvalidArgument(
            "TaskTemplate.ContainerSpec: mismatched Runtime and *Spec fields: it is required"
        )
