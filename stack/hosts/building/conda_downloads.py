"""Downloads packages of conda-forge for `interpreter`, with the user's mirror, proxy and roots."""

import base64
import http.client
import os
import ssl
import urllib.error
import urllib.request
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

lazy import certifi

from stack.engine.tls_context import client_context
from stack.hosts.building.cache import keep, kept
from stack.hosts.building.errors import BuildError
from stack.hosts.building.file_tree import sha256

CHANNELS: Final = "https://conda.anaconda.org"

_MIRROR_VARIABLE: Final = "CONDA_CHANNEL_ALIAS"
"""As for conda, this names the server that has the channel conda-forge, instead of `CHANNELS`."""

_AUTHORITY_VARIABLES: Final = ("PIP_CERT", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
"""The files that pip trusts are trusted here too. OpenSSL reads SSL_CERT_FILE itself."""

_SILENCE_S: Final = 180
"""A mirror may send nothing until it has fetched the whole file."""


def download(url: str, digest: str, cache: Path) -> bytes:
    """Return the file that has this checksum, from the cache or else from its address.

    Raises:
        BuildError: it cannot be downloaded, or has another checksum.
    """
    if content := kept(cache, digest):
        return content
    request = _request(url)
    advice = f"check the connection, or set HTTPS_PROXY or {_MIRROR_VARIABLE}"
    try:
        opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=_trusted()))
        with opener.open(request, timeout=_SILENCE_S) as response:
            content = bytes(response.read())
    except urllib.error.HTTPError as error:
        error.close()
        raise BuildError(f"cannot download {request.full_url}: {error}; {advice}") from None
    except (OSError, ValueError, http.client.HTTPException) as error:
        reason = error.reason if isinstance(error, urllib.error.URLError) else error
        raise BuildError(f"cannot download {request.full_url}: {reason}; {advice}") from None
    if sha256(content) != digest:
        raise BuildError(
            f"{request.full_url} has the checksum {sha256(content)}, not {digest}; {advice}"
        )
    keep(cache, content)
    return content


def _request(url: str) -> urllib.request.Request:
    """Return the request to the mirror. Its login goes into a header, which no message shows."""
    mirror = os.environ.get(_MIRROR_VARIABLE) or CHANNELS
    invalid = BuildError(f"{_MIRROR_VARIABLE}: expected an address such as {CHANNELS}")
    try:
        parts = urlsplit(mirror.rstrip("/") + url.removeprefix(CHANNELS))
        if parts.scheme not in ("http", "https", "file") or parts.port == 0:
            raise invalid
    except ValueError:  # its text would show a part of the password
        raise invalid from None
    login, _, server = parts.netloc.rpartition("@")
    request = urllib.request.Request(parts._replace(netloc=server).geturl())  # noqa: S310
    if login:
        encoded = base64.b64encode(unquote(login).encode()).decode()
        request.add_unredirected_header("Authorization", f"Basic {encoded}")
    return request


def _trusted() -> ssl.SSLContext:
    context = client_context()
    context.load_verify_locations(certifi.where())  # as pip does, also beside other roots
    for variable in _AUTHORITY_VARIABLES:
        file = os.environ.get(variable, "")
        if Path(file).is_file():
            context.load_verify_locations(file)
    return context
