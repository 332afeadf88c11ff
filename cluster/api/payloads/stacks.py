"""Decodes requests about stacks, which hold several objects in the form of the Engine API."""

from typing import Any

import msgspec

from cluster.api.payloads.decoding import convert_tree, parse_body
from cluster.api.payloads.networks import decode_network_request, decode_network_spec
from cluster.api.payloads.secrets_configs import file_spec_of
from cluster.api.payloads.services import decode_login, service_spec_of
from cluster.commands.deployments.previews import WantedPreview
from cluster.commands.deployments.stacks import Deployment, WantedService, Watch
from cluster.engine.api_version import ApiVersion
from cluster.errors import InvalidArgument
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.spec_struct import SpecStruct
from cluster.model.units import SECOND_NS
from stack.engine_api.built_images import MAX_IMAGE_LENGTH, MAX_PROFILE_IMAGES
from stack.engine_api.deployment_inputs import MAX_INPUTS_LENGTH, DeploymentInputs
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S


class _Service(SpecStruct, frozen=True, kw_only=True, gc=False):
    """A service of a deployment; one without an ID is created."""

    id: str = msgspec.field(default="", name="ID")
    version: int = 0
    spec: Any = None
    registry_auth: str = ""


class _Deployment(SpecStruct, frozen=True, kw_only=True, gc=False):
    networks: tuple[Any, ...] = ()
    secrets: tuple[Any, ...] = ()
    configs: tuple[Any, ...] = ()
    services: tuple[_Service, ...] = ()
    remove: tuple[str, ...] = ()
    outgoing: tuple[str, ...] = ()
    named: tuple[str, ...] | None = None
    prune: bool = False
    no_backups: frozenset[str] = frozenset()
    no_failover: frozenset[str] | None = None
    profile_images: tuple[str, ...] | None = None
    inputs: DeploymentInputs | None = None
    message: str = ""
    author: str = ""
    lease: str = ""
    end_lease: bool = False
    end_rollout: bool = False
    atomic: Watch | None = None
    watch: Watch | None = None  # a leader of 0.7.0 passes over this one, and rolls nothing back
    preview: WantedPreview | None = None


class LeaseRequest(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Who reserves a stack, and for how long; with a token the lease is renewed."""

    holder: str = ""
    seconds: int = 0
    token: str = ""


class RollbackRequest(SpecStruct, frozen=True, kw_only=True, gc=False):
    """Who rolls a stack back, and under which lease; revision 0 is the one before."""

    revision: int = 0
    author: str = ""
    lease: str = ""
    registry_auth: dict[str, str] = {}  # by image


def decode_deployment(body: bytes, version: ApiVersion) -> Deployment:
    """Return a deployment.

    Raises:
        InvalidArgument: an invalid member; the message begins with its place.
        Unimplemented: a kind of service that is not supported.
    """
    wanted = convert_tree(parse_body(body), _Deployment)
    services = []
    for number, service in enumerate(wanted.services):
        if not isinstance(service.spec, dict):
            raise InvalidArgument(f"Services[{number}].Spec: it is required")
        services.append(
            WantedService(
                service_id=service.id,
                version=service.version,
                spec=service_spec_of(service.spec, version),
                auth=decode_login(service.registry_auth),
                is_auth_given=bool(service.registry_auth),
            )
        )
    for number, tree in enumerate(wanted.networks):
        if not decode_network_request(tree).is_for_cluster:
            raise InvalidArgument(
                f"Networks[{number}]: create local networks in a separate request"
            )
    if watch := wanted.atomic or wanted.watch:
        _check_watch(watch, "Atomic" if wanted.atomic else "Watch")
    if wanted.inputs is not None and wanted.inputs != wanted.inputs.within_limit():
        raise InvalidArgument(f"Inputs: all names may have {MAX_INPUTS_LENGTH} characters at most")
    return Deployment(
        networks=tuple(decode_network_spec(tree) for tree in wanted.networks),
        secrets=tuple(file_spec_of(tree, SecretSpec) for tree in wanted.secrets),
        configs=tuple(file_spec_of(tree, ConfigSpec) for tree in wanted.configs),
        services=tuple(services),
        giving_way=wanted.remove,
        outgoing=wanted.outgoing,
        named=wanted.named,
        prunes=wanted.prune,
        no_backups=wanted.no_backups,
        no_failover=wanted.no_failover,
        profile_images=_checked_images(wanted.profile_images),
        inputs=wanted.inputs,
        message=wanted.message,
        author=wanted.author,
        lease=wanted.lease,
        ends_lease=wanted.end_lease,
        ends_rollout=wanted.end_rollout,
        watch=watch,
        preview=wanted.preview,
    )


def _checked_images(images: tuple[str, ...] | None) -> tuple[str, ...] | None:
    if images is None:
        return None
    if len(images) > MAX_PROFILE_IMAGES or any(len(one) > MAX_IMAGE_LENGTH for one in images):
        raise InvalidArgument(
            f"ProfileImages: name at most {MAX_PROFILE_IMAGES} images, each with at most"
            f" {MAX_IMAGE_LENGTH} characters"
        )
    return images


def _check_watch(wanted: Watch, place: str) -> None:
    for name, value in (("Timeout", wanted.timeout), ("Stable", wanted.stable)):
        if not 0 <= value <= LONGEST_ROLLOUT_S * SECOND_NS:
            problem = f"{value} ns is not from 0 to {LONGEST_ROLLOUT_S} s"
            raise InvalidArgument(f"{place}.{name}: {problem}")
