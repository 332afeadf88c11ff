"""Finds the package of Stackyard for a host, and unpacks it there beside earlier ones.

`stack.hosts.building` makes the archives. ``bin/stackd install`` starts what was unpacked.
"""

import functools
import hashlib
import json
import re
import sys
import tarfile
import tempfile
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple, Self

from stack.engine_api.releases import is_too_old, too_old
from stack.errors import UsageError
from stack.hosts.building.errors import BuildError
from stack.hosts.building.own_code import ROOT, OwnCode, running_code
from stack.hosts.building.target import ARCHITECTURES
from stack.hosts.host import Host, HostError
from stack.user_files import users_cache
from stack.version import package_version
lazy from stack.hosts.building.assembly import archive_for_hosts  # most commands build nothing

_COPY_TIMEOUT_S: Final = 3600
"""Copying a package to several hosts at once takes long over a slow uplink."""

_DIGEST_LENGTH: Final = 8
"""So much of the digest in a directory's name tells builds of the same version apart."""

_METADATA: Final = ("release.json", "CONTENTS")

_PLATFORM: Final = "uname -sm; getconf GNU_LIBC_VERSION 2>/dev/null || true"
_IS_WHOLE: Final = """
cd "$1" 2>/dev/null && [ "$(sha256sum <CONTENTS)" = "$2  -" ] && sha256sum -c --status CONTENTS &&
    echo whole || true
"""
_UNPACK: Final = """
rm -rf /opt/.stackyard-new.*; mkdir -p /opt; new=$(mktemp -d /opt/.stackyard-new.XXXXXX)
trap 'rm -rf "$new"' EXIT; trap exit HUP PIPE TERM
said=$(tar -xzf - -C "$new" --strip-components=1 --no-same-owner 2>&1) ||
    fail "cannot unpack the package in /opt: $(echo "$said" | grep . | head -n 1)"
(cd "$new" && sha256sum -c --status CONTENTS) || fail "the package is damaged"
chmod 755 "$new"
"$new/bin/stack" --version || fail "the package does not run from /opt"
library=$(echo "$new"/python/lib/python3.*)
[ -d "$library/__pycache__" ] || "$new/python/libexec/stack" -IB -m compileall -q "$library" >&2
sync -f "$new"; rm -rf "$1"; mv "$new" "$1"
"""


class Package(NamedTuple):
    """An archive, or the directory that this command runs from."""

    path: Path
    version: str
    architecture: str
    glibc: str
    digest: str  # of its list of contents
    size_bytes: int  # unpacked
    stored_format: int  # the newest format of a cluster's state that it reads
    code: str  # the checksum of Stackyard's own files

    @property
    def directory(self) -> str:
        """The package's directory on a host, which differs between builds of one version."""
        return f"/opt/stackyard-{self.version}-{self.digest[:_DIGEST_LENGTH]}"


class Packages:
    """The packages that a command can bring to hosts, all of one `version`."""

    def __init__(self, files: Sequence[str]) -> None:
        """Read the given archives, else this client's own package, else build one on demand.

        Raises:
            UsageError: one is invalid, or their versions differ.
        """
        own = Path(sys.prefix).parent  # a package, if this command runs from one
        self._may_build = not files and not (own / "release.json").exists()
        if self._may_build:
            self._packages = self._built_in_clone()
        else:
            self._packages = [_read(Path(file)) for file in files or [str(own)]]
        versions = sorted({package.version for package in self._packages})
        if len(versions) > 1:
            raise UsageError(f"--package: expected one version, not {' and '.join(versions)}")
        self.version = versions[0] if versions else package_version()
        self._failures: dict[str, str] = {}  # by architecture, so that other hosts fail at once
        self._packing = threading.Lock()
        self._scratch = tempfile.TemporaryDirectory()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._scratch.cleanup()

    @property
    def stored_format(self) -> int:
        """The newest format of a cluster's state that they read."""
        return self._code.stored_format if self._may_build else self._packages[0].stored_format

    @property
    def codes(self) -> set[str]:
        """The checksums of Stackyard's own files in them."""
        if self._may_build:
            return {self._code.digest}
        return {package.code for package in self._packages}

    def fitting(self, host: Host) -> Package:
        """Return the package that runs on a host; changes nothing.

        Raises:
            HostError: none does.
        """
        # The host prints "Linux x86_64 glibc 2.36", without the last two words if it has no glibc.
        system, architecture, *library = [*host.run(_PLATFORM).split(), "", ""]
        found = self._find_or_build(architecture, host) if system == "Linux" else None
        if found is None:
            raise HostError(
                f"no package for {system} on {architecture}: pass one with --package"
                f" stackyard-{self.version}-linux-ARCHITECTURE.tar.gz"
            )
        if library[0] != "glibc" or _numbers(library[1]) < _numbers(found.glibc):
            present = " ".join(library).strip() or "no glibc"
            raise HostError(f"the package needs glibc {found.glibc}, and the host has {present}")
        return found

    def bring(self, host: Host) -> str:
        """Unpack the package on a host, unless it is there and whole; return its directory.

        Raises:
            HostError: none fits, or that failed. No part of it stays then.
        """
        package = self.fitting(host)
        if "whole" not in host.run(_IS_WHOLE, package.directory, package.digest):
            host.say(f"copying Stackyard {package.version}")
            host.run(
                _UNPACK, package.directory, data=self._archive(package), timeout_s=_COPY_TIMEOUT_S
            )
        return package.directory

    @functools.cached_property
    def _code(self) -> OwnCode:
        return running_code()

    def _built_in_clone(self) -> list[Package]:
        """Return the archives that `scripts/package` has built of the code that runs here."""
        archives = sorted(ROOT.glob(f"dist/stackyard-{package_version()}-linux-*.tar.gz"))
        return [package for package in map(_read, archives) if package.code == self._code.digest]

    def _find_or_build(self, architecture: str, host: Host) -> Package | None:
        with self._packing:
            found = next((one for one in self._packages if one.architecture == architecture), None)
            if found or not self._may_build or architecture not in ARCHITECTURES:
                return found
            if architecture in self._failures:
                raise HostError(self._failures[architecture])
            host.say(f"building the package for {architecture}")
            try:
                self._packages.append(self._build(architecture))
            except (BuildError, OSError) as error:
                self._failures[architecture] = f"cannot build it: {error}; or pass --package"
                raise HostError(self._failures[architecture]) from None
            return self._packages[-1]

    def _build(self, architecture: str) -> Package:
        archive = Path(self._scratch.name, f"{architecture}.tar.gz")
        code = self._code
        cache = Path(users_cache())
        archive.write_bytes(archive_for_hosts(code, code.lock, architecture, cache))
        return _read(archive)

    def _archive(self, package: Package) -> Path:
        if not package.path.is_dir():
            return package.path
        archive = Path(self._scratch.name, "own.tar.gz")
        with self._packing:
            if not archive.exists():
                with tarfile.open(archive, "w:gz", compresslevel=1) as packed:
                    packed.add(package.path, "stackyard")
        return archive


def _read(path: Path) -> Package:
    try:
        files, size_bytes = _read_directory(path) if path.is_dir() else _read_archive(path)
        release = json.loads(files["release.json"])
        version = str(release["version"])
        machine = str(release["architecture"])
        glibc = str(release["glibc"])
        if not re.fullmatch(r"[\w.+]+", version):
            raise ValueError(version)
        if is_too_old(version):
            raise UsageError(too_old(f"--package {path}", version, "name a newer package"))
        stored_format = int(release["format"])
        code = str(release["code"])
        digest = hashlib.sha256(files["CONTENTS"]).hexdigest()
    except OSError as error:
        raise UsageError(f"--package {path}: {error.strerror or error}") from None
    except tarfile.TarError, EOFError, KeyError, TypeError, ValueError:
        raise UsageError(f"--package {path}: not a complete Stackyard package") from None
    return Package(path, version, machine, glibc, digest, size_bytes, stored_format, code)


def _read_directory(path: Path) -> tuple[dict[str, bytes], int]:
    """Return the metadata files of an unpacked package by name, and the size of all its files."""
    files = {name: (path / name).read_bytes() for name in _METADATA}
    return files, sum(entry.lstat().st_size for entry in path.rglob("*"))


def _read_archive(path: Path) -> tuple[dict[str, bytes], int]:
    """Return the metadata files of an archive by name, and the unpacked size of all its files."""
    files = {}
    size_bytes = 0
    with tarfile.open(path, "r|gz") as archive:
        for member in archive:
            size_bytes += member.size
            name = member.name.partition("/")[2]  # all members are in one directory
            file = archive.extractfile(member) if name in _METADATA else None
            if file is not None:
                files[name] = file.read()
    return files, size_bytes


def _numbers(version: str) -> list[int]:
    return [int(part) for part in re.findall(r"\d{1,9}", version)]
