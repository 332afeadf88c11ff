"""Names the versions of a stack's secrets and configs.

A changed content becomes a new object, an unchanged one reuses the old.  Labels name the object
that a version belongs to and its digest, since the content of a secret cannot be read back;
`stack.engine_api.content_digest` makes the digests and names.
"""

import base64
import functools
import hashlib
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from stack.engine.payloads import Json, Named
from stack.engine_api.content_digest import content_digest, versioned_name
from stack.engine_api.project_files import PATH_DIGESTS_LABEL, archived_paths, pack, unpack_archive
from stack.engine_api.well_known import CONTENT_LABEL, NAMESPACE_LABEL, VERSION_LABEL
from stack.translate.json_members import plain
from stack.translate.stack_spec import StackSpec

Files = Mapping[str, Named]
"""Secrets or configs of a cluster by name."""

_PATH_DIGEST_LENGTH: Final = 8
"""Enough characters to tell two versions of a path apart, and few enough for a label."""


def digest_of(request: Json) -> str:
    """Return the digest of a secret's or config's content; "" if a driver stores the content.

    `request` is the request that creates the object, with the name from the compose file.
    """
    if "Data" not in request:
        return ""
    data = base64.b64decode(request["Data"])
    templating = (request.get("Templating") or {}).get("Name", "")
    return _digest(data, request["Name"], templating)


_digest = functools.cache(content_digest)  # slow on purpose, and needed for each plan


def is_version_of(item: Named, name: str) -> bool:
    """Whether an object is a version of the secret or config that the compose file calls `name`."""
    labels = item["Spec"].get("Labels") or {}
    return bool(item["Spec"]["Name"] == name or labels.get(VERSION_LABEL) == name)


def with_versions(wanted: StackSpec, secrets: Files, configs: Files) -> StackSpec:
    """The stack with the secrets and configs, and references to them, named by their versions.

    `secrets` and `configs` are those of the cluster that belong to the stack or have a name of it.
    """
    new_secrets = [_version(request, secrets, wanted) for request in wanted.secrets]
    new_configs = [_version(request, configs, wanted) for request in wanted.configs]
    names = {
        "Secret": _renamed(wanted.secrets, new_secrets),
        "Config": _renamed(wanted.configs, new_configs),
    }
    return msgspec.structs.replace(
        wanted,
        secrets=tuple(new_secrets),
        configs=tuple(new_configs),
        services=tuple(_with_renamed_references(spec, names) for spec in wanted.services),
    )


def has_known_content(item: Named) -> bool:
    """Whether a label describes an object's content."""
    return CONTENT_LABEL in (item["Spec"].get("Labels") or {})


def _known_digest(request: Json, files: Files) -> str:
    """Return the digest of an existing version with the same checksum; "" if there is none.

    That is much faster than computing the digest.
    """
    if "Data" not in request:
        return ""
    for item in files.values():
        if not is_version_of(item, request["Name"]):
            continue
        checksum = item.get("Checksum")
        if checksum and checksum == hashlib.sha256(base64.b64decode(request["Data"])).hexdigest():
            return str(item["Spec"]["Labels"].get(CONTENT_LABEL, ""))
    return ""


def _version(request: Json, files: Files, wanted: StackSpec) -> Json:
    """Return a request with the name and labels of the version that has its content.

    That is an existing version if `files` has one. Otherwise it is a new one, whose name gets a
    suffix if the plain name is taken.
    """
    digest = _known_digest(request, files) or digest_of(request)
    if not digest:
        return request
    base = request["Name"]
    labels = {**request["Labels"], CONTENT_LABEL: digest}
    versions = [item for item in files.values() if is_version_of(item, base)]
    same = [item for item in versions if _has_content(item, request, digest)]
    if same:
        # Prefer the name without a suffix, then the lowest, so that the choice is always the same.
        name = min((item["Spec"]["Name"] for item in same), key=lambda one: (one != base, one))
    elif base in files:
        is_for_stackd = bool(wanted.preview_lifetime_s or archived_paths(labels))
        name = versioned_name(base, digest, wanted.name if is_for_stackd else "")
    else:
        name = base
    if name != base:
        labels[VERSION_LABEL] = base
    if same:
        known = files[name]["Spec"].get("Labels") or {}
        if PATH_DIGESTS_LABEL in known:
            labels[PATH_DIGESTS_LABEL] = known[PATH_DIGESTS_LABEL]
    elif paths := archived_paths(labels):
        labels[PATH_DIGESTS_LABEL] = _path_digests(request["Data"], labels[NAMESPACE_LABEL], paths)
    return {**request, "Name": name, "Labels": labels}


@functools.cache
def _path_digests(data: str, stack: str, paths: tuple[str, ...]) -> str:
    """Return a short digest of each path in an archive, so that `diff` can name a changed path."""
    archive = unpack_archive(base64.b64decode(data))
    digests = []
    for path in paths:
        content = archive.packs or pack(entry for entry in archive.entries if entry.top == path)
        digests.append(content_digest(content, f"{stack} {path}", "")[:_PATH_DIGEST_LENGTH])
    return " ".join(digests)


def _has_content(item: Named, request: Json, digest: str) -> bool:
    spec = item["Spec"]
    if (known := (spec.get("Labels") or {}).get(CONTENT_LABEL)) is not None:
        return bool(known == digest)
    return bool(spec.get("Data") == request["Data"])  # a config of another client shows it


def base_of(request: Json) -> str:
    """Return the name in the compose file for a request that may have a versioned name."""
    return str(request["Labels"].get(VERSION_LABEL, request["Name"]))


def _renamed(before: Iterable[Json], after: Iterable[Json]) -> dict[str, str]:
    return {old["Name"]: new["Name"] for old, new in zip(before, after, strict=True)}


def _with_renamed_references(spec: Json, names: Mapping[str, Mapping[str, str]]) -> Json:
    spec = plain(spec)
    container = spec["TaskTemplate"]["ContainerSpec"]
    for kind, renamed in names.items():
        references = container.get(f"{kind}s", ())
        for reference in references:
            name = reference[f"{kind}Name"]
            reference[f"{kind}Name"] = renamed.get(name, name)
    rename_credential_spec(spec, names["Config"])
    return spec


def rename_credential_spec(spec: Json, names: Mapping[str, str]) -> None:
    """Replace the name or ID of the config with a container's credential spec, if it has one."""
    container = (spec.get("TaskTemplate") or {}).get("ContainerSpec") or {}
    credentials = (container.get("Privileges") or {}).get("CredentialSpec") or {}
    if config := credentials.get("Config"):
        credentials["Config"] = names.get(config, config)
