"""Sends requests to a Docker API on a unix socket, and loads images without a registry."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys
from io import BufferedReader
from pathlib import Path
from typing import Any

from tools.lab.host import ROOT, Host, LabError, run


class UnixConnection(http.client.HTTPConnection):
    """HTTP over a unix socket."""

    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        """Connect to the socket."""
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


def call(
    endpoint: Path, method: str, path: str, body: object = None, *, timeout_s: float = 60
) -> Any:
    """Send one request to a Docker API socket.

    Args:
        endpoint: the socket.
        method: GET, POST, …
        path: with query; without version the server's own one is used.
        body: something for JSON, or an open binary file that is sent as it is.
        timeout_s: longest wait for any one step.

    Returns:
        The decoded JSON of the answer; other answers as bytes.

    Raises:
        LabError: the server refused; the message holds status and text.
        OSError: the engine does not run.
    """
    connection = UnixConnection(endpoint, timeout_s)
    with contextlib.closing(connection):
        is_json = body is not None and not isinstance(body, BufferedReader)
        content: Any = json.dumps(body) if is_json else body
        headers = {"Content-Type": "application/json"}
        if isinstance(body, BufferedReader):
            size = os.fstat(body.fileno()).st_size
            headers = {"Content-Type": "application/x-tar", "Content-Length": str(size)}
        connection.request(method, path, content, headers)
        answer = connection.getresponse()
        data = answer.read()
    if answer.status >= 400:
        raise LabError(f"{method} {path}: {answer.status} {data.decode(errors='replace').strip()}")
    if data and answer.headers.get("Content-Type", "").startswith("application/json"):
        with contextlib.suppress(json.JSONDecodeError):  # a stream of several objects
            return json.loads(data)
    return data


def swarm_role(endpoint: Path, *, timeout_s: float = 60) -> str:
    """What a node says of itself in the answer to a ping: "inactive", "active/manager" and so on.

    For `/info` an engine starts three programs, which is too slow for polling.

    Raises:
        OSError: the engine does not run.
    """
    connection = UnixConnection(endpoint, timeout_s)
    with contextlib.closing(connection):
        connection.request("HEAD", "/_ping")
        return connection.getresponse().headers["Swarm"]


def image_archive(name: str) -> Path:
    """The archive of a set of images, built if it is not there."""
    program = ROOT / "scripts/build-test-image"
    done = subprocess.run(
        [sys.executable, program, name], stderr=subprocess.PIPE, text=True, check=False
    )
    if done.returncode:
        raise LabError(done.stderr.strip().splitlines()[-1])
    return ROOT / ".lab/images" / f"{name}.tar"


def load_images(host: Host, archive: Path) -> None:
    """Load an archive of images into a host's engine, unless it has exactly these.

    Engines with the containerd image store give images other IDs than the archive does.  So the ID
    that the engine gave is written down beside that of the archive.
    """
    record = host.directory / "images.json"
    loaded = json.loads(record.read_text()) if record.exists() else {}
    archived = archived_images(archive)
    if all(loaded.get(tag) == [image, _image_id(host, tag)] for tag, image in archived):
        return
    with archive.open("rb") as content:
        call(host.engine_socket, "POST", "/images/load?quiet=1", content, timeout_s=300)
    loaded |= {tag: [image, _image_id(host, tag)] for tag, image in archived}
    record.write_text(json.dumps(loaded))


def _image_id(host: Host, tag: str) -> str | None:
    """The ID that a host's engine knows a tag by; None if it does not know it."""
    listed = call(host.engine_socket, "GET", "/images/json")
    return next((i["Id"] for i in listed if tag in (i["RepoTags"] or ())), None)


def archived_images(archive: Path) -> list[tuple[str, str]]:
    """Tag and image ID of each image in an archive."""
    manifest = json.loads(run("tar", "-xOf", str(archive), "manifest.json").stdout)
    return [
        (image["RepoTags"][0], "sha256:" + image["Config"].removesuffix(".json"))
        for image in manifest
    ]
