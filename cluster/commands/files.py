"""Finds the secrets and configs that services use, and names their versions.

Both are called files here. Services refer to them by ID and name. Each content of a rotated file is
an object of its own: the newest one has the plain name, older ones have a name with a part of their
digest (`secrets_configs`). The client makes the same digests and names with
`stack.engine_api.content_digest`.
"""

from collections.abc import Callable
from typing import Any, Final, Literal, NamedTuple

from msgspec.structs import replace

from cluster.model.services.container import ContainerSpec, FileTarget
from cluster.model.services.secrets_configs import Config, ConfigSpec, Secret, SecretSpec
from cluster.model.services.service import ServiceSpec
from cluster.model.stack import stack_of
from cluster.store.state import ClusterState
from cluster.store.table import Table
from stack.engine_api.content_digest import content_digest, versioned_name
from stack.engine_api.well_known import CONTENT_LABEL, VERSION_LABEL

File = Secret | Config
FileSpec = SecretSpec | ConfigSpec
FileKind = Literal["secret", "config"]
FILE_KINDS: Final[tuple[FileKind, ...]] = ("secret", "config")


def kind_of(spec: FileSpec) -> FileKind:
    """Return what kind of file a spec describes."""
    return "secret" if isinstance(spec, SecretSpec) else "config"


def files_of_kind(state: ClusterState, kind: FileKind) -> Table[Any]:
    """Return all secrets, or all configs."""
    return state.secrets if kind == "secret" else state.configs


# References


class FileReference(NamedTuple):
    """What a container says about a file that it uses."""

    file_id: str
    name: str
    target: FileTarget | None


def references_to(kind: FileKind, container: ContainerSpec) -> list[FileReference]:
    """Return a container's references to secrets or configs."""
    if kind == "secret":
        return [FileReference(s.secret_id, s.secret_name, s.file) for s in container.secrets]
    return [FileReference(c.config_id, c.config_name, c.file) for c in container.configs]


def ids_of_files(kind: FileKind, *specs: ServiceSpec | None) -> set[str]:
    """Return the IDs of all secrets or configs that some services use."""
    containers = (spec.task_template.container for spec in specs if spec is not None)
    return {one.file_id for container in containers for one in references_to(kind, container)}


def with_references(
    spec: ServiceSpec, change: Callable[[FileKind, str, str], tuple[str, str]]
) -> ServiceSpec:
    """Return a spec that refers to other files; `change` returns the new ID and name of each."""
    container = spec.task_template.container_spec
    if container is None:
        return spec
    secrets = []
    for secret in container.secrets:
        file_id, name = change("secret", secret.secret_id, secret.secret_name)
        secrets.append(replace(secret, secret_id=file_id, secret_name=name))
    configs = []
    for config in container.configs:
        file_id, name = change("config", config.config_id, config.config_name)
        configs.append(replace(config, config_id=file_id, config_name=name))
    container = replace(container, secrets=tuple(secrets), configs=tuple(configs))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


# Versions


def digest_of(spec: FileSpec) -> str:
    """Return the digest of a file's content."""
    return content_digest(spec.data, base_of(spec), spec.templating.name if spec.templating else "")


def base_of(spec: FileSpec) -> str:
    """Return the name that all versions share."""
    return (spec.labels or {}).get(VERSION_LABEL, spec.name)


def is_name_of(spec: FileSpec, name: str) -> bool:
    """Whether a file has this name, or may have had it before a rotation.

    References keep the name they were made with, also when it now belongs to a newer content.
    """
    if name == spec.name:
        return True
    digest = (spec.labels or {}).get(CONTENT_LABEL)
    if digest is None:
        return False
    base = base_of(spec)
    with_prefix = versioned_name(base, digest, stack_of(spec.labels))
    return name in {base, versioned_name(base, digest), with_prefix}


def with_digest(spec: FileSpec) -> FileSpec:
    """Add the digest label to a stack's secret if its client did not send it."""
    labels = spec.labels or {}
    is_labelled = not stack_of(labels) or CONTENT_LABEL in labels
    if isinstance(spec, ConfigSpec) or is_labelled or not spec.data:
        return spec
    return replace(spec, labels={**labels, CONTENT_LABEL: digest_of(spec)})
