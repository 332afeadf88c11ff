"""Makes the Python of a package from the builds of conda-forge that `interpreter.lock` names."""

import io
import json
import re
import struct
import tarfile
from pathlib import Path
from typing import Final, NamedTuple

from stack.hosts.building.conda_downloads import download
from stack.hosts.building.file_tree import File, Tree, unzipped
from stack.hosts.building.target import ARCHITECTURES, DEB_DIRECTORY, PYTHON

INTERPRETER_LOCK: Final = Path(__file__).with_name("interpreter.lock")

_TAKEN: Final = re.compile(rf"bin/python{PYTHON}|lib/lib[^/]+\.so\.[\d.]+|lib/python{PYTHON}/.+")
_LEFT_OUT: Final = re.compile(
    rf"lib/libpython.*|.*/__pycache__/.*|.*\.orig|lib/python{PYTHON}/("
    r"(test|idlelib|tkinter|turtledemo|ensurepip|pydoc_data|sqlite3|curses|site-packages|config-.*)/.*"
    r"|lib-dynload/(_test|_xx|xx|_ctypes_test|_tkinter|_sqlite3|_curses|readline|_uuid|_zstd).*)"
)
_HOST_PATHS: Final = {b"/ssl/certs": b"/etc/ssl/certs", b"/ssl/cert.pem": b"/etc/ssl/cert.pem"}
"""OpenSSL trusts the host's authorities. It does not read the host's settings, which are written
for another release of it."""

_SECTION: Final = struct.Struct("<IIQQQQIIQQ")
_SEGMENT_BYTES: Final = 56
_IS_LOADED: Final = 2  # the flag SHF_ALLOC of a section; see elf(5)


class Pin(NamedTuple):
    """One of conda-forge's packages."""

    url: str
    digest: str

    @property
    def name(self) -> str:
        """The package's name; its file is called NAME-VERSION-BUILD.conda."""
        return self.url.rpartition("/")[2].rsplit("-", 2)[0]

    @property
    def version(self) -> str:
        """The package's version."""
        return self.url.rsplit("-", 2)[1]


def pinned(architecture: str) -> dict[str, Pin]:
    """Return the packages of the lock file for an architecture, by their names."""
    lines = re.findall(r"(?m)^(\w{64})  (\S+)$", INTERPRETER_LOCK.read_text())
    pins = (Pin(url, digest) for digest, url in lines)
    return {pin.name: pin for pin in pins if f"/{ARCHITECTURES[architecture].conda}/" in pin.url}


def interpreter_files(architecture: str, cache: Path) -> Tree:
    """Return what is needed of conda-forge's packages, and their licences.

    Raises:
        BuildError: a package is not in the cache, and cannot be downloaded.
    """
    tree = {}
    for pin in pinned(architecture).values():
        content = _conda_files(download(pin.url, pin.digest, cache))
        paths = json.loads(content["info/paths.json"].content)["paths"]
        prefixes = {path["_path"]: path.get("prefix_placeholder") for path in paths}
        for name, file in content.items():
            if name.startswith("info/licenses/"):
                tree[f"licenses/{pin.name}/{name.removeprefix('info/licenses/')}"] = file
            elif _TAKEN.fullmatch(name) and not _LEFT_OUT.fullmatch(name):
                moved = relocated(file.content, prefixes[name])
                tree[f"python/{name}"] = file._replace(content=_stripped(moved))
    return tree


def _conda_files(package: bytes) -> Tree:
    """Return the files of a .conda package, which is a zip file of two tar archives."""
    tree = {}
    parts = (file for name, file in unzipped(package).items() if name.endswith(".tar.zst"))
    for part in parts:
        with tarfile.open(fileobj=io.BytesIO(part.content)) as inner:
            for member in inner:
                if member.issym():
                    tree[member.name] = File(target=member.linkname)
                elif file := inner.extractfile(member):
                    tree[member.name] = File(file.read(), is_program=bool(member.mode & 0o100))
    return tree


def relocated(content: bytes, prefix: str | None) -> bytes:
    """Replace the directory of conda-forge's build, below /home, by ones that belong to root.

    The interpreter finds its own files from where it is. In texts the directory matters for the
    time zones, which are the host's.
    """
    if not prefix:
        return content
    if not content.startswith(b"\x7fELF"):
        return content.replace(prefix.encode(), b"/usr")
    old = prefix.encode()
    result = bytearray(content)
    start = content.find(old)
    while start >= 0:  # each string keeps its length, so that nothing in the program moves
        end = content.index(b"\0", start)
        text = content[start:end]
        own = text.replace(old, f"/{DEB_DIRECTORY}/python".encode())
        result[start:end] = _HOST_PATHS.get(text.removeprefix(old), own).ljust(len(text), b"\0")
        start = content.find(old, end)
    return bytes(result)


def _stripped(content: bytes) -> bytes:
    """Empty the sections for debuggers, most of a program's size; strip knows one architecture."""
    if not content.startswith(b"\x7fELF\x02\x01"):
        return content
    segments_at, sections_at = struct.unpack_from("<QQ", content, 32)
    segment_count, _, section_count, names = struct.unpack_from("<4H", content, 56)
    segments = [
        struct.unpack_from("<8xQ16xQ", content, segments_at + _SEGMENT_BYTES * number)
        for number in range(segment_count)
    ]
    loaded = max(start + size for start, size in segments)
    table = content[sections_at : sections_at + _SECTION.size * section_count]
    sections = [list(section) for section in _SECTION.iter_unpack(table)]
    names_at = sections[names][4]
    result = bytearray(content[:loaded])
    for section in sections:
        name, _, flags, _, start, size = section[:6]
        if start >= loaded and not flags & _IS_LOADED:
            size = 0 if content.startswith(b".debug", names_at + name) else size
            result += bytes(-len(result) % 8)
            section[4] = len(result)
            section[5] = size
            result += content[start : start + size]
    result += bytes(-len(result) % 8)
    struct.pack_into("<Q", result, 40, len(result))
    return bytes(result) + b"".join(_SECTION.pack(*section) for section in sections)
