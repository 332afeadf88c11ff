"""Computes the files that a container gets from secrets and configs: path, owner, mode, content.

`cluster.agent.task_dependencies` provides the content, and `task_files` writes the files.
"""

from typing import Final, Protocol

from msgspec.structs import replace

from cluster.errors import InvalidArgument, NotFound
from cluster.executor.payloads.template_context import TemplateContext
from cluster.model.ids import ConfigId, SecretId, ServiceId
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.nodes.node import NodeDescription
from cluster.model.services.container import ContainerSpec, FileTarget, owner_number
from cluster.model.services.secrets_configs import ConfigSpec, SecretSpec
from cluster.model.spec_struct import ObjectStruct
from cluster.model.tasks.task import Task
from cluster.model.tasks.task_templates import Function, fill_file
from cluster.model.units import Timestamp
from stack.engine_api.go_template.values import from_bytes
from stack.engine_api.project_files import TARGETS

SECRETS_DIRECTORY: Final = "/run/secrets"
"""The directory of secrets whose target is a relative path."""

_PERMISSIONS: Final = 0o777


class TaskSource(Protocol):
    """Provides what the tasks of this node need beside their specs."""

    def secret(self, secret_id: SecretId, name: str) -> SecretSpec:
        """Return a secret; `name` is for messages.

        Raises:
            Unavailable: it has not arrived yet; retry.
            NotFound: it does not exist.
        """

    def config(self, config_id: ConfigId, name: str) -> ConfigSpec:
        """Return a config, as `secret` does."""

    def created_at(self, file_id: SecretId | ConfigId) -> Timestamp:
        """Return when a secret or config was created; 0 if that is not known."""

    def registry_auth(self, service_id: ServiceId) -> RegistryAuth | None:
        """Return the credentials for a service's image, None for none.

        Raises:
            Unavailable: they have not arrived yet; retry.
        """


class MountedFile(ObjectStruct, frozen=True, kw_only=True, gc=False):
    """A file in a container; `target` is its absolute path there.

    `modified_at` is when its content came to the cluster, so that all replicas show the same time.
    With 0 the file has the time at which the node writes it.
    """

    target: str
    content: bytes
    uid: int
    gid: int
    mode: int
    modified_at: Timestamp = Timestamp(0)

    def __repr__(self) -> str:
        """Hide the content, as this may end in a log or an error."""
        return f"MountedFile(target={self.target!r}, content=<{len(self.content)} bytes>)"


def mounted_files(task: Task, node: NodeDescription, source: TaskSource) -> tuple[MountedFile, ...]:
    """Return the files of a task, secrets before configs, each in the order of the spec.

    Raises:
        Unavailable: one of them has not arrived yet; retry.
        ClusterError: the files cannot be made; the message says why, without their content.
    """
    spec = task.spec.container
    data = TemplateContext(task, node).data
    functions = _functions(spec, source)

    def content(file: SecretSpec | ConfigSpec, place: str) -> bytes:
        if not _is_template(file):
            return file.data
        is_secret = isinstance(file, SecretSpec)
        return fill_file(file.data, place, data, functions, is_secret=is_secret)

    def modified_at(file: SecretSpec | ConfigSpec, file_id: SecretId | ConfigId) -> Timestamp:
        """A template may give other bytes in each task, so its file is always new."""
        return Timestamp(0) if _is_template(file) else source.created_at(file_id)

    files = []
    for secret_reference in spec.secrets:
        if secret_reference.file is not None and secret_reference.file.name.startswith(TARGETS):
            continue  # `project_files` unpacks it
        name = secret_reference.secret_name
        secret_id = SecretId(secret_reference.secret_id)
        secret = source.secret(secret_id, name)
        filled = content(secret, f"secret {name}")
        file = _file(secret_reference.file, name, f"{SECRETS_DIRECTORY}/", filled)
        files.append(replace(file, modified_at=modified_at(secret, secret_id)))
    for config_reference in spec.configs:
        name = config_reference.config_name
        config_id = ConfigId(config_reference.config_id)
        config = source.config(config_id, name)
        filled = content(config, f"config {name}")
        file = _file(config_reference.file, name, "/", filled)
        files.append(replace(file, modified_at=modified_at(config, config_id)))
    return tuple(files)


def _is_template(file: SecretSpec | ConfigSpec) -> bool:
    return file.templating is not None and bool(file.templating.name)


def _file(target: FileTarget | None, name: str, directory: str, content: bytes) -> MountedFile:
    if target is None:
        raise InvalidArgument(f"the reference to {name} has no File")
    path = target.name if target.name.startswith("/") else f"{directory}{target.name}"
    uid = owner_number(target.uid)
    gid = owner_number(target.gid)
    if uid is None or gid is None:
        member, text = ("UID", target.uid) if uid is None else ("GID", target.gid)
        place = f"File.{member} of {name}"
        raise InvalidArgument(f"{place}: {text!r} is not a numeric user or group ID")
    mode = target.mode & _PERMISSIONS
    return MountedFile(target=path, content=content, uid=uid, gid=gid, mode=mode)


def _functions(spec: ContainerSpec, source: TaskSource) -> dict[str, Function]:
    """Return the functions that a templated file can call.

    ``secret`` and ``config`` name a file by its target, as in Docker Swarm, so that a template can
    only read files of its own task.
    """

    def secret(target: str) -> str:
        for reference in spec.secrets:
            if reference.file is not None and reference.file.name == target:
                known = source.secret(SecretId(reference.secret_id), reference.secret_name)
                return from_bytes(known.data)
        raise NotFound(f"secret target {target} not found: the service has no such file")

    def config(target: str) -> str:
        for reference in spec.configs:
            if reference.file is not None and reference.file.name == target:
                known = source.config(ConfigId(reference.config_id), reference.config_name)
                return from_bytes(known.data)
        raise NotFound(f"config target {target} not found: the service has no such file")

    def env(name: str) -> str:
        entries = (entry.partition("=") for entry in spec.env)
        return next((value for key, _, value in entries if key == name), "")

    return {"secret": secret, "config": config, "env": env}
