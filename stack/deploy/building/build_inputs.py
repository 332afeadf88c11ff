"""Makes a digest of a build's *inputs*: all that a project gives to that build.

These are the Dockerfile, the arguments, and the files that the Dockerfile takes from its contexts.
Base images from registries and downloads are no inputs. The digest only tells the user why an image
has changed (`stack.features.registry.rebuilds`), and never decides which image runs.
"""

import hashlib
import json
import os
import posixpath
import stat
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from stack.compose.builds import Build
from stack.deploy.building.dockerfile import dockerfile_path, read_dockerfile
from stack.project_files.digest_cache import DigestCache, kept_digests
from stack.translate.object_names import full_image
from stack.user_files import read_required
lazy from stack.deploy.building.api_build import context_files  # the docker SDK is slow to import


def inputs_digest(build: Build, builds: Mapping[str, Build]) -> str:
    """Return the digest of a build's inputs; "" if some are remote or cannot be read.

    `builds` are the project's builds by the full names of their images, among them its bases.
    """
    try:
        with kept_digests(f"{build.context} {build.image}", "", [build.context]) as digests:
            described = json.dumps(_inputs(build, builds, digests), sort_keys=True)
    except OSError, ValueError, KeyError:
        return ""
    return f"sha256:{hashlib.sha256(described.encode()).hexdigest()}"


def _inputs(build: Build, builds: Mapping[str, Build], digests: DigestCache) -> object:
    dockerfile = read_dockerfile(build)
    if dockerfile is None or not build.context.startswith("/"):
        raise ValueError("the build's source is not on this machine")
    variables = {**os.environ, **build.environment}
    arguments = {
        name: variables.get(name) if value is None else value for name, value in build.args.items()
    }
    contexts = {}
    for name, place in build.additional_contexts.items():
        is_local = place is not None and place.startswith("/")
        contexts[name] = (
            list(_files(Path(str(place)), ["."], [], digests)) if is_local else [str(place)]
        )
    others = {image: one for image, one in builds.items() if one is not build}  # ends a circle
    return {
        "dockerfile": build.dockerfile_inline or _checksum(dockerfile_path(build)),
        "target": build.target,
        "arguments": arguments,
        "labels": dict(build.labels),
        "files": list(_files(Path(build.context), dockerfile.paths, _ignored(build), digests)),
        "contexts": contexts,
        "bases": [
            _inputs(others[full_image(image)], others, digests) for image in build.base_images
        ],
    }


def _checksum(path: str) -> str:
    return hashlib.sha256(read_required(path, is_limited=False)).hexdigest()


def _ignored(build: Build) -> list[str]:
    """Return the patterns of the files that the builder does not get."""
    for file in (
        Path(f"{dockerfile_path(build)}.dockerignore"),
        Path(build.context, ".dockerignore"),
    ):
        if file.is_file():
            lines = map(str.strip, file.read_text(encoding="utf-8-sig").splitlines())
            return [line for line in lines if line and not line.startswith("#")]
    return []


def _files(
    context: Path, paths: Iterable[str], ignored: list[str], digests: DigestCache
) -> Iterator[str]:
    """Describe the files that some paths or patterns match, and those below them."""
    patterns = {posixpath.normpath(path).lstrip("/") or "." for path in paths}
    # Git's own files differ between two checkouts of one commit.
    for name in context_files(str(context), patterns, [*ignored, ".git"]):
        path = context / name
        yield f"{name} {path.lstat().st_mode:o} {_content(path, digests)}"


def _content(path: Path, digests: DigestCache) -> str:
    """Return the checksum of a file, or of the file to which a link leads."""
    if not path.exists() or not stat.S_ISREG(path.stat().st_mode):
        return str(path.readlink()) if path.is_symlink() else ""
    return digests.of_file(digests.contents, str(path), path.stat(), _hashed).hex()


def _hashed(path: str) -> bytes:
    with Path(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()
