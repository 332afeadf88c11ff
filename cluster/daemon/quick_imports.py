"""Imports the daemons' libraries without work and modules that are of no use to a daemon.

`main` and `netd` use it before anything else is loaded. docs/decisions/0036 has what it saves.
"""

from __future__ import annotations

import contextlib
import gc
import os
from collections.abc import Iterator
from typing import Final

from cluster.daemon.deferred_modules import deferred
from cluster.daemon.missing_calls import add_missing_calls
from stack.lean_imports import Unused, lazy_patterns, stand_ins

UNUSED: Final = (
    # of aiohttp the daemons use the plain server and client
    "aiohttp.client_middleware_digest_auth",
    "aiohttp.client_ws",
    "aiohttp.multipart",
    "aiohttp.tracing",
    "aiohttp.web_app",
    "aiohttp.web_fileresponse",
    "aiohttp.web_middlewares",
    "aiohttp.web_routedef",
    "aiohttp.web_runner",
    "aiohttp.web_urldispatcher",
    "aiohttp.web_ws",
    "attr.validators",
    "cryptography.hazmat.primitives.serialization.ssh",
    # of the docker SDK its `APIClient`, on a unix socket
    "docker.client",
    "docker.context",
    "docker.utils.build",
    "idna",
    "msgspec._json_schema",
    "msgspec.inspect",
    # of the standard library
    "argparse",
    "bz2",
    "difflib",
    "email.policy",
    "html",
    "importlib.metadata",
    "lzma",
    "mimetypes",
    "tempfile",
    "urllib.request",
    "uuid",
    "zipfile",
)
"""Modules that are loaded at their first use, which a deployment does not come to."""

_ROOTS_VARIABLE: Final = "SSL_CERT_FILE"
"""The environment variable in which OpenSSL finds the root certificates of the machine."""


@contextlib.contextmanager
def quick_imports() -> Iterator[None]:
    """Import large libraries, before any thread has started.

    The garbage collector would visit every module several times, now and in each full collection
    later. aiohttp reads all root certificates of the machine, twice, for servers of the web; ours
    only speaks to sockets of this machine.
    """
    add_missing_calls()
    before = os.environ.get(_ROOTS_VARIABLE)
    gc.disable()
    os.environ[_ROOTS_VARIABLE] = os.devnull
    try:
        with lazy_patterns(), deferred(UNUSED):
            # no message has such numbers or identifiers, and `typing` has all that msgspec asks for
            with stand_ins({"decimal": Unused, "uuid": Unused, "typing_extensions": None}):
                import msgspec  # noqa: F401
            yield
    finally:
        del os.environ[_ROOTS_VARIABLE]
        if before is not None:
            os.environ[_ROOTS_VARIABLE] = before
        gc.freeze()
        gc.enable()
