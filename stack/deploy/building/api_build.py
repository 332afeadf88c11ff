"""Builds an image through the engine's API, on a machine that lacks Docker's client.

That is a laptop without Docker that builds on a node, or one with Podman. The docker SDK sends the
context and applies ``.dockerignore``. The engine uses its classic builder, as it does for Docker's
client without buildx. `stack.deploy.building.build` chooses between the two.

This module matches text of the Docker Engine.
"""

import os
from collections.abc import Collection, Iterable, Mapping
from contextlib import closing
from typing import Final

import docker
from docker.errors import APIError, DockerException
from docker.utils.build import PatternMatcher

from stack.compose.builds import Build
from stack.compose.quantities import size_bytes
from stack.deploy.building.builder_output import TakeOutput
from stack.engine.endpoint import Endpoint
from stack.engine.local_engine import LocalEngine
from stack.engine.payloads import Json
from stack.engine.ssh_forwarding import local_socket
from stack.errors import StackError, UsageError

_INSTALL: Final = "install Docker's client and its plugin buildx, which need no engine"


def check_api_build(build: Build) -> None:
    """Check that the API can do all that a build asks for.

    Raises:
        UsageError: a key needs Docker's client.
    """
    beyond_the_api = {
        "additional_contexts": build.additional_contexts or build.bases,
        "cache_to": build.cache_to,
        "entitlements": build.entitlements,
        "no_cache_filter": build.no_cache_filter,
        "platforms": len(build.platforms) > 1,
        "privileged": build.privileged,
        "provenance": build.provenance not in ("", "false"),
        "sbom": build.sbom not in ("", "false"),
        "secrets": build.secrets,
        "shm_size": build.shm_size,
        "ssh": build.ssh,
        "ulimits": build.ulimits,
    }
    for key, is_used in beyond_the_api.items():
        if is_used:
            raise UsageError(
                f"services.{build.service}.build.{key}: needs the command 'docker': {_INSTALL}"
            )


def build_through_api(build: Build, engine: Endpoint, dockerfile: str, take: TakeOutput) -> None:
    """Build an image from the Dockerfile at a path; `take` gets the output.

    Raises:
        StackError: the build failed.
    """
    place = f"services.{build.service}.build"
    if build.context.startswith("/") and not os.path.isdir(build.context):  # noqa: PTH112 - never raises
        raise StackError(f"{place}.context: {build.context} is not a directory")
    try:
        with (
            local_socket(engine) as local,
            closing(docker.APIClient(local.url, version="auto", tls=local.tls)) as api,
        ):
            messages = api.build(
                path=build.context,
                dockerfile=dockerfile or None,
                tag=build.image,
                buildargs=_arguments(build),
                labels={name: value or "" for name, value in build.labels.items()},
                target=build.target or None,
                network_mode=build.network or None,
                isolation=build.isolation or None,
                platform=next(iter(build.platforms), None),
                cache_from=list(build.cache_from),
                extra_hosts=_hosts(build),
                container_limits={"memory": size_bytes(build.memory or "0")},
                nocache=build.no_cache,
                pull=build.pull and not build.base_images,
                rm=True,
                forcerm=True,
                decode=True,
            )
            failure = _follow(messages, take)
    except APIError as error:  # its own text quotes the URL, which has the arguments' values
        failure = str(error.explanation)
    except (DockerException, OSError) as error:
        failure = str(error)
    if failure:
        hint = f": {_INSTALL}" if "BuildKit" in failure else ""
        raise StackError(f"{place}: the build failed: {failure}{hint}")
    _add_tags(build, engine)


def context_files(context: str, wanted: Collection[str], ignored: list[str]) -> list[str]:
    """Return the paths in a context that are `wanted`, or lie below such a path.

    Both are patterns as in ``.dockerignore``, and "." is the whole context.

    Raises:
        OSError: a directory cannot be read.
    """
    if "." in wanted:
        return sorted(PatternMatcher(ignored).walk(context))
    tops = PatternMatcher([pattern.partition("/")[0] for pattern in wanted])
    others = [name for name in os.listdir(context) if not _matches(tops, name)]  # noqa: PTH208
    patterns = PatternMatcher(list(wanted))
    paths = PatternMatcher([*ignored, *others]).walk(context)
    return sorted(path for path in paths if _matches(patterns, path))


def _matches(patterns: PatternMatcher, path: str) -> bool:
    return patterns.matches(path)  # type: ignore[arg-type]  # the stubs want a Path; it needs text


def _arguments(build: Build) -> dict[str, str]:
    """Return the build's arguments; one without a value takes it from the environment, if any."""
    variables = {**os.environ, **build.environment}
    arguments = {}
    for name, value in build.args.items():
        if value is not None:
            arguments[name] = value
        elif name in variables:
            arguments[name] = variables[name]
    return arguments


def _hosts(build: Build) -> list[str]:
    """Return the extra hosts in the only form that the API takes, which is NAME:ADDRESS."""
    return [host.replace("=", ":", 1) for host in build.extra_hosts]


def _follow(messages: Iterable[Json], take: TakeOutput) -> str:
    """Pass the output of a build on; returns why it failed, or "" if it succeeded."""
    for message in messages:
        if "errorDetail" in message or "error" in message:
            detail: Mapping[str, str] = message.get("errorDetail") or {}
            return detail.get("message") or message.get("error") or "the engine gives no reason"
        take(message.get("stream", ""))
    return ""


def _add_tags(build: Build, engine: Endpoint) -> None:
    with LocalEngine(engine) as connection:
        for name in build.tags:
            connection.tag(build.image, name, "")
