"""Opens the dashboard of a manager."""

import json
import os
import signal
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from http.cookiejar import CookieJar
from typing import Any

from tools.lab.cluster import ROOT

STACK = str(ROOT / ".venv/bin/stack")


class Page:
    """A browser with the dashboard that a command has opened."""

    def __init__(self, url: str) -> None:
        self._root = url.partition("/ui/")[0]
        self._opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(CookieJar())
        )
        assert "/ui/" in self._opener.open(url, timeout=60).read().decode()
        self.session = self("GET", "/ui/session")

    def __call__(self, method: str, path: str, body: object = None) -> Any:
        with self.stream(method, path, body) as answer:
            content = answer.read()
        return json.loads(content) if content else None

    def stream(self, method: str, path: str, body: object = None) -> Any:
        headers = {"Content-Type": "application/json"}
        if method != "GET":
            headers["X-Csrf-Token"] = self.session["CsrfToken"]
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{self._root}{path}", data, headers, method=method)
        return self._opener.open(request, timeout=60)


@contextmanager
def opened(host: str, environment: dict[str, str]) -> Iterator[Page]:
    """Run ``stack dashboard``, and end it as a user does."""
    command = [STACK, "-H", host, "dashboard", "--no-browser"]
    with subprocess.Popen(
        command, env={**os.environ, **environment}, stdout=subprocess.PIPE, text=True
    ) as running:
        assert running.stdout is not None
        try:
            yield Page(running.stdout.readline().strip())
        finally:
            running.send_signal(signal.SIGINT)
        assert running.wait(30) == 0
