"""Downloads manifests and layers from a registry, by the OCI distribution protocol.

`stack.features.registry.store` copies them to the cluster.
"""

import base64
import json
import os
import re
from http import HTTPStatus
from http.client import HTTPResponse
from typing import Final
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import Request, urlopen

from stack.deploy.image_digests import short_name
from stack.engine.registry_logins import DOCKER_HUB, RegistryLogins, registry_of

INSECURE: Final = "STACK_INSECURE_REGISTRIES"
_TIMEOUT_S: Final = 60
"""How long a registry may be silent; it does not limit the time of a whole download."""

_MAX_TOKEN_RESPONSE_BYTES: Final = 1024 * 1024
"""Tokens have a few kilobytes; the limit keeps a faulty server from filling the memory."""

_MANIFESTS: Final = (
    "application/vnd.oci.image.index.v1+json, application/vnd.oci.image.manifest.v1+json, "
    "application/vnd.docker.distribution.manifest.list.v2+json, "
    "application/vnd.docker.distribution.manifest.v2+json"
)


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
        except HTTPError as error:
            error.close()
            if error.code != HTTPStatus.UNAUTHORIZED:
                raise
            self._authorization = self._log_in(error.headers.get("WWW-Authenticate", ""))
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
    request = Request(url, form, {"Accept": f"{_MANIFESTS}, */*", "User-Agent": "stackyard"})  # noqa: S310 (only HTTP)
    if authorization:  # registries redirect to other hosts, which must not get it
        request.add_unredirected_header("Authorization", authorization)
    response: HTTPResponse = urlopen(request, timeout=_TIMEOUT_S)  # noqa: S310 (the same)
    return response
