"""Translates secrets and configs: the requests that create them, and references of services.

A reference needs the ID of the object, which `stack.deploy.apply` fills in.
"""

import base64
from collections.abc import Mapping

from stack.compose.types import Compose, FileObject, FileReference, Service
from stack.engine.payloads import Json
from stack.errors import ComposeError
from stack.translate.object_names import full_name, labelled

_MODE = 0o444


def object_request(stack: str, item: FileObject) -> Json:
    """The body of ``POST /secrets/create`` or ``/configs/create``."""
    request: Json = {"Name": full_name(stack, item), "Labels": labelled(stack, item.labels)}
    if item.content is not None:
        request["Data"] = base64.b64encode(item.content).decode()
    if item.driver:
        request["Driver"] = {"Name": item.driver, "Options": dict(item.driver_opts or {})}
    if item.template_driver:
        request["Templating"] = {"Name": item.template_driver}
    return request


def secret_references(compose: Compose, service: Service) -> list[Json]:
    """The ``Secrets`` of a service's container, sorted by name."""
    return _references(compose, "Secret", compose.secrets, service.secrets)


def config_references(compose: Compose, service: Service) -> list[Json]:
    """The ``Configs`` of a service's container, sorted by name.

    A config with a credential spec is only read by the engine, and is not mounted as a file.
    """
    references = _references(compose, "Config", compose.configs, service.configs)
    if name := credential_config(compose, service):
        references.append({"ConfigName": name, "Runtime": {}})
    return sorted(references, key=lambda one: str(one["ConfigName"]))


def credential_config(compose: Compose, service: Service) -> str:
    """The name in the cluster of the config with a service's credential spec; "" without one.

    Raises:
        ComposeError: the config is not declared.
    """
    key = service.credential_spec.config if service.credential_spec is not None else ""
    if not key:
        return ""
    if key not in compose.configs:
        raise ComposeError(
            f"services.{service.name}.credential_spec.config: {key} is not declared: declare it "
            "under configs:"
        )
    return full_name(compose.name, compose.configs[key])


def _references(
    compose: Compose,
    kind: str,
    items: Mapping[str, FileObject],
    references: tuple[FileReference, ...],
) -> list[Json]:
    made = [
        {
            f"{kind}Name": full_name(compose.name, items[reference.source]),
            "File": {
                "Name": reference.target or reference.source,
                "UID": reference.uid or "0",
                "GID": reference.gid or "0",
                "Mode": _MODE if reference.mode is None else reference.mode,
            },
        }
        for reference in references
    ]
    return sorted(made, key=lambda one: str(one[f"{kind}Name"]))
