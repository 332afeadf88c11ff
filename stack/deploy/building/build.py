"""Builds the images of a project with the local engine, and brings them to the cluster.

Docker's client does the build, so that Dockerfiles, ``.dockerignore`` and caches work as they do
with ``docker compose build``. A machine without that client uses `stack.deploy.building.api_build`.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Final

import msgspec

from stack.compose.builds import Build
from stack.deploy.building.build_connection import ENGINE_BUILDER, client_environment
from stack.deploy.building.build_files import check_files, with_piped_secrets, written_dockerfile
from stack.deploy.building.builder_output import TakeOutput, descriptor_for
from stack.deploy.building.dockerfile import dockerfile_path
from stack.deploy.images.image_digests import Distribution, has_registry, image_of, with_digest
from stack.deploy.planning.step_images import step_specs, with_step_images
from stack.engine.client import EngineClient
from stack.engine.endpoint import Endpoint
from stack.engine.local_engine import LocalEngine
from stack.errors import EngineError, StackError, UsageError, reason_of
from stack.translate.object_names import full_image
from stack.translate.stack_spec import StackSpec
lazy from stack.deploy.building.api_build import build_through_api, check_api_build  # slow to load

_NO_BUILDX = "secrets, ssh and additional_contexts need Docker's plugin buildx: install it"

UNKNOWN_DIGEST: Final = "sha256:" + "0" * 64
"""No blob has this digest, so asking for it only shows whether the server would take a push."""


def build_images(
    builds: Sequence[Build],
    engine: Endpoint,
    notify: Callable[[str], None],
    output_of: Callable[[Build], AbstractContextManager[TakeOutput]],
) -> None:
    """Build images.

    Each build runs within the context that `output_of` returns, which takes the builder's output.

    Raises:
        StackError: a build failed.
    """
    if not builds:
        return
    for build in builds:
        check_files(build)
    has_buildx = _has_buildx(builds[0], engine)
    if builds[0].builder and not has_buildx:
        raise UsageError("--builder needs Docker's plugin buildx: install it")
    if not _has_docker():
        for build in builds:
            check_api_build(build)
    for build in builds:
        if build.progress != "quiet":
            notify(f"building {build.image}")
        for problem in _not_applied(build, has_buildx=has_buildx):
            notify(f"warning: services.{build.service}.build: {problem}")
        prepared = with_piped_secrets(build)
        with output_of(build) as take:
            _build(prepared, engine, take, has_buildx=has_buildx)


def describe_builder(build: Build, engine: Endpoint) -> str | None:
    """Return what ``docker buildx inspect`` says of a build's builder; None without buildx.

    The text is empty if buildx cannot describe the builder; the build then reports why.
    """
    if not _has_buildx(build, engine):
        return None
    name = _builder(build)
    arguments = ["buildx", "inspect", "--", name] if name else ["buildx", "inspect"]
    done = _docker(arguments, build, engine, subprocess.PIPE, subprocess.DEVNULL)
    return done.stdout.decode(errors="replace")


def why_not_built(client: EngineClient, image: str, find_engine: Callable[[], Endpoint]) -> str:
    """Return why a deployment cannot build and push an image, and what to do; "" if it can."""
    way_out = "push it to a registry that `image:` names"
    try:
        client.pushed_blob(UNKNOWN_DIGEST, image)
    except EngineError as error:
        return f"and it cannot be pushed ({error}): {way_out}"
    try:
        with LocalEngine(find_engine()) as engine:
            engine.has(image)
    except StackError as error:
        return (
            f"and this machine cannot build it ({error}). You can also run `stack build --push` "
            "on a machine that can"
        )
    return ""


def images_without_registry(wanted: StackSpec, built: Collection[str]) -> list[str]:
    """Return the images of a stack that were not built and whose names have no registry."""
    known = {full_image(name) for name in built}
    specs = [one for spec in wanted.services for one in (spec, *step_specs(spec))]
    names = dict.fromkeys(image_of(spec) for spec in specs)
    return [
        name
        for name in names
        if full_image(name) not in known and "@" not in name and not has_registry(name)
    ]


def pin_images(wanted: StackSpec, pushed: Mapping[str, Distribution]) -> StackSpec:
    """Give services and their steps the digests of the images that were pushed for them."""
    known = {full_image(name): found for name, found in pushed.items()}
    services = []
    for spec in wanted.services:
        found = known.get(full_image(image_of(spec)))
        if found is not None:
            spec = with_digest(spec, found)  # noqa: PLW2901 - the same service
        steps = []
        for step in step_specs(spec):
            step_image = known.get(full_image(image_of(step)))
            if step_image is not None:
                steps.append(with_digest(step, Distribution(step_image.digest)))
        services.append(with_step_images(spec, steps))
    return msgspec.structs.replace(wanted, services=tuple(services), has_new_images=bool(pushed))


def _has_docker() -> bool:
    return shutil.which("docker") is not None


def _has_buildx(build: Build, engine: Endpoint) -> bool:
    if not _has_docker():
        return False
    nowhere = subprocess.DEVNULL
    return _docker(["buildx", "version"], build, engine, nowhere, nowhere).returncode == 0


def _not_applied(build: Build, *, has_buildx: bool) -> Iterator[str]:
    """Yield a sentence for each setting of a build that `build_arguments` leaves out."""
    bases = ", ".join(build.base_images)
    if build.pull and bases:
        yield f"nothing is pulled, as that would replace {bases}, which this project builds"
    if build.builder and build.builder != _builder(build):
        yield f"--builder is not applied, as only the default builder sees the image {bases}"
    if build.memory and has_buildx:
        yield "--memory is not applied, as BuildKit has no such limit"


def _build(build: Build, engine: Endpoint, take: TakeOutput, *, has_buildx: bool) -> None:
    with written_dockerfile(build) as dockerfile:
        if _has_docker():
            _build_with_client(build, engine, dockerfile, take, has_buildx=has_buildx)
        else:
            build_through_api(build, engine, dockerfile or dockerfile_path(build), take)


def _build_with_client(
    build: Build, engine: Endpoint, dockerfile: str, take: TakeOutput, *, has_buildx: bool
) -> None:
    arguments = build_arguments(build, has_buildx=has_buildx, dockerfile=dockerfile)
    with descriptor_for(take) as errors:
        output = subprocess.DEVNULL if build.progress == "quiet" else errors
        code = _docker(arguments, build, engine, output, errors).returncode
    if code:
        is_plain = not (build.secrets or build.ssh or build.bases or build.additional_contexts)
        error = StackError(
            f"services.{build.service}.build: docker build failed with code {code}"
            + ("" if has_buildx or is_plain else f": {_NO_BUILDX}")
        )
        if build.platforms:  # which the nodes may have chosen
            platforms = " and ".join(build.platforms)
            error.add_note(f"the build was for {platforms}; `platform:` chooses another platform")
        raise error


def build_arguments(build: Build, *, has_buildx: bool, dockerfile: str = "") -> list[str]:
    """Return the arguments after ``docker``, whose plugin ``buildx`` may be missing.

    `dockerfile` is the path of the file that `written_dockerfile` has made, if any.
    """
    begin = ["buildx", "build", "--load"] if has_buildx else ["build"]
    options = {
        "--builder": _builder(build) if has_buildx else "",
        "--progress": build.progress if has_buildx and build.progress != "quiet" else "",
        "--memory": "" if has_buildx else build.memory,
        "--file": dockerfile or dockerfile_path(build),
        "--target": build.target,
        "--network": build.network,
        "--isolation": build.isolation,
        "--shm-size": build.shm_size,
        "--provenance": build.provenance,
        "--sbom": build.sbom,
        "--platform": ",".join(build.platforms),
    }
    lists: dict[str, Iterable[str]] = {
        "--tag": (build.image, *build.tags),
        "--build-arg": _pairs(build.args),
        "--label": _pairs(build.labels),
        "--build-context": (
            *_pairs(build.additional_contexts),
            *(f"{name}=docker-image://{image}" for name, image in build.bases.items()),
        ),
        "--ssh": _pairs(build.ssh),
        "--secret": (_fields(f"id={name}", place) for name, place in build.secrets.items()),
        "--ulimit": _pairs(build.ulimits),
        "--cache-from": build.cache_from,
        "--cache-to": build.cache_to,
        "--allow": (
            *build.entitlements,
            *(["security.insecure"] if build.privileged else []),
        ),
        "--add-host": build.extra_hosts,
        "--no-cache-filter": build.no_cache_filter,
    }
    flags = {
        "--no-cache": build.no_cache,
        "--pull": build.pull and not build.base_images,
        "--quiet": build.progress == "quiet",
    }
    return [
        *begin,
        *(f"{name}={value}" for name, value in options.items() if value),
        *(f"{name}={value}" for name, values in lists.items() for value in values),
        *(name for name, is_set in flags.items() if is_set),
        "--",
        build.context,
    ]


def _builder(build: Build) -> str:
    """Return the name of a build's builder; "" for the one that the user has selected in Docker."""
    # Other builders do not see the engine's images, and would look for them in a registry.
    return ENGINE_BUILDER if build.base_images else build.builder


def _pairs(values: Mapping[str, str] | Mapping[str, str | None]) -> Iterable[str]:
    return (name if value is None else f"{name}={value}" for name, value in values.items())


def _fields(*parts: str) -> str:
    """Join the parts of an option that Docker's client reads as a line of CSV."""
    return ",".join('"' + p.replace('"', '""') + '"' if "," in p or '"' in p else p for p in parts)


def _docker(
    arguments: list[str], build: Build, engine: Endpoint, output: int, errors: int
) -> subprocess.CompletedProcess[bytes]:
    """Run Docker's client with the project's variables."""
    variables = {**os.environ, **build.environment}
    # Default attestations have a timestamp, which would give an unchanged image another digest.
    variables.setdefault("BUILDX_NO_DEFAULT_ATTESTATIONS", "1")
    command = ["docker", *arguments]
    sys.stderr.flush()
    try:
        with client_environment(engine, _builder(build), variables) as environment:
            return subprocess.run(
                command, env=environment, stdout=output, stderr=errors, check=False
            )
    except (OSError, ValueError) as error:  # a variable is too long, or has a null byte
        raise UsageError(
            f"services.{build.service}.build: cannot start docker with the project's variables "
            f"and arguments: {reason_of(error)}"
        ) from None
