"""Decodes requests to create or update a service."""

from typing import Any, Final

import msgspec

from cluster.api.payloads.decoding import convert_tree, parse_body
from cluster.api.payloads.swap import SWAP_SINCE, with_swap_in_label
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument, Unimplemented
from cluster.model.images.registry_login import RegistryAuth, decode_registry_auth
from cluster.model.services.service import ServiceMode, ServiceSpec
from cluster.model.spec_struct import SpecStruct

_NETWORKS_MOVED = ApiVersion(1, 44)

_CONTAINER: Final = "TaskTemplate.ContainerSpec"

SINCE: Final = {
    f"{_CONTAINER}.Sysctls": ApiVersion(1, 40),
    f"{_CONTAINER}.Privileges.CredentialSpec.Config": ApiVersion(1, 40),
    f"{_CONTAINER}.Configs[].Runtime": ApiVersion(1, 40),
    "TaskTemplate.Placement.MaxReplicas": ApiVersion(1, 40),
    f"{_CONTAINER}.CapabilityAdd": ApiVersion(1, 41),
    f"{_CONTAINER}.CapabilityDrop": ApiVersion(1, 41),
    f"{_CONTAINER}.Ulimits": ApiVersion(1, 41),
    "TaskTemplate.Resources.Limits.Pids": ApiVersion(1, 41),
    "Mode.ReplicatedJob": ApiVersion(1, 41),
    "Mode.GlobalJob": ApiVersion(1, 41),
    f"{_CONTAINER}.Privileges.Seccomp": ApiVersion(1, 44),
    f"{_CONTAINER}.Privileges.AppArmor": ApiVersion(1, 44),
    f"{_CONTAINER}.Privileges.NoNewPrivileges": ApiVersion(1, 44),
    f"{_CONTAINER}.Healthcheck.StartInterval": ApiVersion(1, 44),
    f"{_CONTAINER}.Mounts[].TmpfsOptions.Options": ApiVersion(1, 46),
    f"{_CONTAINER}.OomScoreAdj": ApiVersion(1, 46),
}
"""The members of a spec that are newer than API 1.39, with the version that introduced each."""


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


def without_newer_members(spec: ServiceSpec, version: ApiVersion) -> ServiceSpec:
    """Return a spec without the members that are newer than `version`.

    Docker's engine drops them in `adjustForAPIVersion`, for all versions from 1.40 on; older
    members it accepts from every client. A client of an older version does not know these members.
    If it sends one, then by accident, such as a member that its library never checked.
    """
    for member, since in SINCE.items():
        if version < since:
            spec = _unset(spec, member.replace("[]", "").split("."))
    return spec


def _unset(value: Any, path: list[str]) -> Any:
    """Return a structure, or several, with the member at a path at its default."""
    if isinstance(value, tuple):
        return tuple(_unset(one, path) for one in value)
    if value is None:
        return None
    name, *deeper = path
    field = next(f for f in msgspec.structs.fields(value) if f.encode_name == name)
    wanted = _unset(getattr(value, field.name), deeper) if deeper else field.default
    return msgspec.structs.replace(value, **{field.name: wanted})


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
