"""Checks the files that a builder opens by itself, and hands it what pipes have given to us.

A pipe gives its content once (`stack.user_files`), and a builder would wait for it without a limit.
"""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from stack.compose.builds import Build
from stack.compose.source import read_from_disk
from stack.deploy.building.dockerfile import dockerfile_path
from stack.deploy.secrets.hidden_values import hide_more_values
from stack.deploy.secrets.known_secrets import file_secrets
from stack.engine_api.text_files import SAVE_AS_UTF_8
from stack.errors import UsageError
from stack.user_files import is_pipe


def check_files(build: Build) -> None:
    """Refuse files that Docker would pass over: it would ignore nothing, and put secrets in images.

    Raises:
        UsageError: the Dockerfile or a list of ignored files is in UTF-16, or cannot be read.
    """
    dockerfiles = [] if build.dockerfile_inline else [dockerfile_path(build)]
    lists = [f"{build.context}/.dockerignore", *(f"{one}.dockerignore" for one in dockerfiles)]
    for path in (one for one in (*dockerfiles, *lists) if one.startswith("/")):
        if path in lists and is_pipe(path):
            raise UsageError(f"{path}: Docker cannot read this from a named pipe: make it a file")
        # Docker takes other bytes that are not UTF-8, as in a comment.
        if b"\0" in (read_from_disk(path, is_limited=False) or b""):
            raise UsageError(f"{path}: Docker cannot read UTF-16: {SAVE_AS_UTF_8}")


def with_piped_secrets(build: Build) -> Build:
    """Pass the secrets from pipes in variables, so that they reach no disk, and hide their values.

    Raises:
        UsageError: a pipe cannot be read, or its content does not fit into a variable.
    """
    secrets = dict(build.secrets)
    environment = dict(build.environment)
    for number, (name, place) in enumerate(build.secrets.items()):
        kind, _, path = place.partition("=")
        if kind == "src" and is_pipe(path):
            content = read_from_disk(path) or b""
            if b"\0" in content:
                raise UsageError(f"{path}: a build cannot get binary data from a pipe: name a file")
            hide_more_values(file_secrets(content))
            variable = f"STACK_BUILD_SECRET_{number}"
            environment[variable] = os.fsdecode(content)
            secrets[name] = f"env={variable}"
    return replace(build, secrets=secrets, environment=environment)


@contextmanager
def written_dockerfile(build: Build) -> Iterator[str]:
    """Yield the path of a file with a Dockerfile that is inline or in a pipe; else ""."""
    given = dockerfile_path(build)
    if build.dockerfile_inline:
        files = {"": build.dockerfile_inline.encode()}
    elif given.startswith("/") and is_pipe(given):
        read = {suffix: read_from_disk(given + suffix) for suffix in ("", ".dockerignore")}
        files = {suffix: content for suffix, content in read.items() if content is not None}
    else:
        yield ""
        return
    with tempfile.TemporaryDirectory(prefix="stack-build-") as directory:
        for suffix, content in files.items():
            Path(directory, f"Dockerfile{suffix}").write_bytes(content)
        yield f"{directory}/Dockerfile"
