"""Finds the registries of an image from the local engine's data.

Engines with the classic image store list digests (``RepoDigests``) only for images that were pulled
or pushed. With the containerd image store, they list one for every image, also for those that were
built, imported or loaded. From API 1.53 on, they also report where an image was pulled from;
before, the two cases look the same.
"""

import re
from typing import Final, Literal

import msgspec

from cluster.model.spec_struct import Json

_HOST_LABEL: Final = r"[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_HOST: Final = rf"{_HOST_LABEL}(?:\.{_HOST_LABEL})*(?::[0-9]+)?"
_PATH_PART: Final = r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*"
IMAGE: Final = re.compile(
    rf"(?P<name>(?:{_HOST}/)?{_PATH_PART}(?:/{_PATH_PART})*)"
    r"(?::[A-Za-z0-9_][A-Za-z0-9_.-]{0,127})?"
    r"(?P<digest>@[A-Za-z][A-Za-z0-9]*(?:[-_+.][A-Za-z][A-Za-z0-9]*)*:[0-9a-fA-F]{32,})?"
)
"""An image as a service names it. The pattern never backtracks over a long text."""

CONTAINERD_STORE: Final = "io.containerd.snapshotter.v1"
PULLS_REPORTED_SINCE: Final = (1, 53)

OriginSource = Literal["digests", "pulls", "nothing"]


class ImageOrigin(msgspec.Struct, frozen=True):
    """An image of the local engine."""

    image_id: str
    repositories: frozenset[str] | None  # that have it; None if the engine does not report them
    digests: tuple[str, ...] = ()  # there: "name@sha256:…"


def origin_source(info: Json, api_version: tuple[int, int]) -> OriginSource:
    """Return what tells the origin of an engine's images; `info` is its ``GET /info``."""
    if CONTAINERD_STORE not in {value for _, value in info.get("DriverStatus") or ()}:
        return "digests"
    return "pulls" if api_version >= PULLS_REPORTED_SINCE else "nothing"


def image_origin(shown: Json, source: OriginSource) -> ImageOrigin:
    """Return the origin of an image from the engine's response to ``GET /images/NAME/json``."""
    digests = shown.get("RepoDigests") or ()
    found: frozenset[str] | None
    if source == "digests":
        found = frozenset(map(repository, digests))
    elif source == "pulls":
        pulls = (shown.get("Identity") or {}).get("Pull") or ()
        found = frozenset(repository(pull["Repository"]) for pull in pulls)
    else:
        found = None
    known = tuple(digest for digest in digests if repository(digest) in (found or ()))
    return ImageOrigin(shown.get("Id") or "", found, known)


def repository(image: str) -> str:
    """Return an image's name without tag and digest, and without Docker Hub's default prefixes."""
    directory, slash, last = image.partition("@")[0].rpartition("/")
    name = f"{directory}{slash}{last.partition(':')[0]}"
    for prefix in ("index.docker.io/", "docker.io/", "library/"):
        name = name.removeprefix(prefix)
    return name


def tagged_name(image: str) -> str:
    """Return the normalized name of an image: its repository and tag."""
    tag = image.partition("@")[0].rpartition("/")[2].partition(":")[2]
    return f"{repository(image)}:{tag or 'latest'}"


def registry_host(image: str) -> str:
    """Return host and port of the registry that engines pull an image from.

    Newer engines also treat a first part with capital letters as a host, as repositories on Docker
    Hub have none; older ones reject such an image.
    """
    host, slash, _ = image.partition("/")
    is_host = "." in host or ":" in host or host == "localhost" or host != host.lower()
    if not slash or not is_host or host.lower() == "index.docker.io":
        return "docker.io"
    return host.lower()
