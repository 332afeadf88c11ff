"""Downloads manifests and layers from a registry, by the OCI distribution protocol.

`stack.features.registry.store` copies them to the cluster.
"""

import base64
import json
import os
import re
import time
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from typing import Final
from urllib.error import HTTPError
from urllib.parse import urlencode, urlsplit
from urllib.request import Request, urlopen

from stack.console.terminal import show_progress
from stack.deploy.images.image_digests import short_name
from stack.engine.registry_logins import DOCKER_HUB, RegistryLogins, registry_of
from stack.engine.tls_context import client_context

INSECURE: Final = "STACK_INSECURE_REGISTRIES"
_TIMEOUT_S: Final = 60
"""How long a registry may be silent; it does not limit the time of a whole download."""

_MAX_TOKEN_RESPONSE_BYTES: Final = 1024 * 1024
"""Tokens have a few kilobytes; the limit keeps a faulty server from filling the memory."""

_PAUSES_S: Final = (1, 2, 4, 8, 15)
"""The waits before a request is repeated; together they outlast the restart of a registry."""

_LONGEST_PAUSE_S: Final = 60
"""A registry that asks for a longer wait has a limit for hours, which no deployment sits out."""

_MAX_ERROR_BYTES: Final = 64 * 1024
_MAX_REASON_CHARACTERS: Final = 300

_MANIFESTS: Final = (
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, "
    "application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.docker.distribution.manifest.v2+json"
)


class RegistryRefusal(OSError):
    """A registry has answered with an error; the message has its status and its own reason."""

    def __init__(self, error: HTTPError) -> None:
        with error:
            reason = _reason_of(error)
        super().__init__(f"{error.code} {error.reason}" + (f": {reason}" if reason else ""))
        self.status = error.code
        self.challenge = error.headers.get("WWW-Authenticate", "")
        asked = error.headers.get("Retry-After", "")
        self.retry_after_s = int(asked) if asked.isdecimal() else 0

    @property
    def is_temporary(self) -> bool:
        """Whether the same request may succeed later."""
        is_of_server = self.status >= HTTPStatus.INTERNAL_SERVER_ERROR
        return is_of_server or self.status == HTTPStatus.TOO_MANY_REQUESTS


class Repository:
    """The repository of an image, which is read with the user's login."""

    def __init__(self, image: str) -> None:
        host = registry_of(image)
        self._login = RegistryLogins(os.environ).login(host)
        path = short_name(image).removeprefix(f"{host}/")
        if host == DOCKER_HUB:
            host = "registry-1.docker.io"
            path = path if "/" in path else f"library/{path}"
        self._scheme = "http" if host in os.environ.get(INSECURE, "").split(",") else "https"
        self._url = f"{self._scheme}://{host}/v2/{path}"
        self._scope = f"repository:{path}:pull"
        self._authorization = ""

    def open(self, path: str) -> HTTPResponse:
        """Request ``manifests/DIGEST`` or ``blobs/DIGEST``, and log in if the registry asks."""
        try:
            return _open(f"{self._url}/{path}", self._authorization)
        except RegistryRefusal as refusal:
            if refusal.status != HTTPStatus.UNAUTHORIZED:
                raise
            self._authorization = self._log_in(refusal.challenge)
        return _open(f"{self._url}/{path}", self._authorization)

    def _log_in(self, challenge: str) -> str:
        """Return the header Authorization for a registry's WWW-Authenticate; "" to go without.

        A "Bearer" challenge names the server that exchanges the user's login for a token.
        """
        pair = f"{self._login.get('username', '')}:{self._login.get('password', '')}"
        basic = f"Basic {base64.b64encode(pair.encode()).decode()}" if pair != ":" else ""
        if not challenge.lower().startswith("bearer"):
            return basic
        if token := self._login.get("registrytoken"):
            return f"Bearer {token}"
        asked = dict(re.findall(r'(realm|service)="([^"]*)"', challenge))
        url = asked.get("realm", "")
        form = None
        if url.partition(":")[0] not in {"https", self._scheme}:
            raise ValueError(f"it asks for the login at {url!r}, without TLS")
        query = {"service": asked.get("service", ""), "scope": self._scope}
        if token := self._login.get("identitytoken"):
            query |= {"grant_type": "refresh_token", "refresh_token": token, "client_id": "stack"}
            basic = ""
            form = urlencode(query).encode()
        else:
            separator = "&" if "?" in url else "?"
            url += separator + urlencode(query)
        with _open(url, basic, form) as response:
            granted = json.loads(response.read(_MAX_TOKEN_RESPONSE_BYTES))
        return f"Bearer {granted.get('token') or granted.get('access_token')}"


def _open(url: str, authorization: str, form: bytes | None = None) -> HTTPResponse:
    """Send a request, and repeat it while the registry is overloaded or limits requests."""
    for pause_s in _PAUSES_S:
        try:
            return _open_once(url, authorization, form)
        except RegistryRefusal as refusal:
            if not refusal.is_temporary or refusal.retry_after_s > _LONGEST_PAUSE_S:
                raise
            wait_s = max(pause_s, refusal.retry_after_s)
            show_progress(f"{urlsplit(url).netloc}: {refusal}; trying again in {wait_s} s")
            time.sleep(wait_s)
    return _open_once(url, authorization, form)


def _open_once(url: str, authorization: str, form: bytes | None) -> HTTPResponse:
    request = Request(url, form, {"Accept": f"{_MANIFESTS}, */*", "User-Agent": "stackyard"})  # noqa: S310 (only HTTP)
    if authorization:  # registries redirect to other hosts, which must not get it
        request.add_unredirected_header("Authorization", authorization)
    tls = client_context()
    try:
        response: HTTPResponse = urlopen(request, timeout=_TIMEOUT_S, context=tls)  # noqa: S310 (the same)
    except HTTPError as error:
        raise RegistryRefusal(error) from None
    return response


def _reason_of(error: HTTPError) -> str:
    """Return the messages in the body of an error; "" for a body that is not the protocol's JSON.

    Other bodies come from proxies and stores of blobs, and may repeat a signed address.
    """
    try:
        body = json.loads(error.read(_MAX_ERROR_BYTES))
        messages = [one.get("message") or one["code"] for one in body.get("errors") or ()]
        text = "; ".join(messages) or body.get("details", "")  # as Docker Hub's logins answer
        return " ".join(text.split())[:_MAX_REASON_CHARACTERS]
    except OSError, HTTPException, ValueError, LookupError, AttributeError, TypeError:
        return ""
