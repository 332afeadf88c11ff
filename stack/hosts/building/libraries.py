"""Fetches the wheels of `requirements.lock` for the hosts' system, whatever this machine is.

pip downloads them, so the user's settings of pip apply: index, logins, proxy and authorities.
This module matches text of pip.
"""

import os
import re
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

from stack.hosts.building.cache import keep, kept
from stack.hosts.building.errors import BuildError
from stack.hosts.building.file_tree import Tree, below, unzipped
from stack.hosts.building.target import NEWEST_GLIBC_MINOR, PYTHON, SITE_PACKAGES
from stack.hosts.building.tool_calls import run
from stack.hosts.building.uv_index import index_of_files, index_of_variables

_ONLY_FOR_BUILDING: Final = ("packaging", "pip")
"""Hosts do without these libraries, as a client that runs from a package copies that package."""

_OLDEST_GLIBC_MINOR: Final = 5
"""No tag of a wheel names an older release than glibc 2.5."""


class Requirement(NamedTuple):
    """A library as NAME==VERSION, with the checksums of its files for all systems."""

    pin: str
    digests: list[str]

    def __str__(self) -> str:
        return " ".join([self.pin, *(f"--hash=sha256:{digest}" for digest in self.digests)])


def library_files(architecture: str, lock: str, cache: Path) -> Tree:
    """Return the libraries of a lock file where the interpreter finds them, with their licences.

    Raises:
        BuildError: a wheel is not in the cache, and cannot be downloaded.
    """
    tree: Tree = {}
    for wheel in wheels(architecture, lock, cache):
        tree |= unzipped(wheel)
    return below(SITE_PACKAGES, tree)


def wheels(architecture: str, lock: str, cache: Path) -> list[bytes]:
    """Return a wheel for each library of a lock file, and download those that the cache lacks."""
    # The lock does not say which checksum is for which system, so each system has a directory.
    directory = cache / f"wheels-{PYTHON}-2.{NEWEST_GLIBC_MINOR}-{architecture}"
    found = []
    missing = []
    for requirement in requirements_for(architecture, lock):
        candidates = (kept(directory, digest) for digest in requirement.digests)
        if wheel := next(filter(None, candidates), None):
            found.append(wheel)
        else:
            missing.append(requirement)
    if missing:
        with tempfile.TemporaryDirectory() as scratch:
            download_wheels(architecture, missing, Path(scratch))
            for path in sorted(Path(scratch).iterdir()):
                found.append(path.read_bytes())
                keep(directory, found[-1])
    return found


def requirements_for(architecture: str, lock: str) -> list[Requirement]:
    """Evaluate the markers of a lock file for the package; pip would do it for this machine."""
    from packaging.markers import Marker  # the packages for hosts lack it

    system = {
        "os_name": "posix",
        "sys_platform": "linux",
        "platform_system": "Linux",
        "platform_machine": architecture,
        "implementation_name": "cpython",
        "platform_python_implementation": "CPython",
        "python_version": PYTHON,
        "python_full_version": f"{PYTHON}.0",
    }
    requirements = []
    for line in lock.replace("\\\n", " ").splitlines():
        wanted, *digests = map(str.strip, line.split("--hash=sha256:"))
        pin, _, marker = map(str.strip, wanted.partition(";"))
        is_needed = bool(digests) and pin.partition("==")[0] not in _ONLY_FOR_BUILDING
        if is_needed and (not marker or Marker(marker).evaluate(system)):
            requirements.append(Requirement(pin, digests))
    return requirements


def download_wheels(architecture: str, requirements: list[Requirement], directory: Path) -> None:
    """Let pip download wheels into a directory, and compare their checksums.

    Raises:
        BuildError: pip failed.
    """
    minors = range(NEWEST_GLIBC_MINOR, _OLDEST_GLIBC_MINOR - 1, -1)
    tags = [*(f"manylinux_2_{minor}" for minor in minors), "manylinux2014"]
    search_path = {"PYTHONPATH": os.environ.get("PYTHONPATH", "")}  # pip may be installed there
    with tempfile.TemporaryDirectory() as scratch:
        Path(scratch, "lock").write_text("".join(f"{one}\n" for one in requirements))
        try:
            run(
                *(sys.executable, "-Pm", "pip", "download", "--quiet", "--no-input"),
                *("--disable-pip-version-check", "--implementation=cp"),
                *(f"--python-version={PYTHON}", "--only-binary=:all:"),
                *(f"--platform={tag}_{architecture}" for tag in tags),
                *("--require-hashes", "--no-deps", f"--requirement={scratch}/lock"),
                f"--dest={directory}",
                variables={**search_path, **_index_of_uv(search_path)},
            )
        except BuildError as error:
            advice = "check the connection, or set HTTPS_PROXY or PIP_INDEX_URL"
            raise BuildError(f"{error}; {advice}") from None


def _index_of_uv(search_path: dict[str, str]) -> dict[str, str]:
    """Return the variable that sends pip to the index which the user has set only for uv."""
    if os.environ.get("PIP_INDEX_URL"):
        return {}
    if index := index_of_variables():
        return {"PIP_INDEX_URL": index}
    if index := index_of_files():
        of_pip = run(sys.executable, "-Pm", "pip", "config", "list", variables=search_path)
        if not re.search(r"(?m)^(global|download)\.index-url=", of_pip):
            return {"PIP_INDEX_URL": index}
    return {}
