"""Puts a package together from `interpreter`, `libraries` and `own_code`.

Nothing is compiled and no program for Linux runs, so any machine builds for all architectures.
`scripts/package` adds bytecode for a release; otherwise each host makes its own.
"""

import json
import re
from pathlib import Path
from typing import Final

from stack.hosts.building.file_tree import File, Tree, below, checksums, tar
from stack.hosts.building.interpreter import interpreter_files, pinned
from stack.hosts.building.libraries import library_files
from stack.hosts.building.own_code import OwnCode
from stack.hosts.building.target import PYTHON, SITE_PACKAGES

TIME_WITHOUT_COMMIT: Final = 1_580_601_600
"""Files get this time where no commit gives one, as in the wheels of hatchling."""

_QUICK_COMPRESSION: Final = 3
"""Higher levels of gzip take longer than the upload of the bytes that they save."""


def archive_for_hosts(code: OwnCode, lock: str, architecture: str, cache: Path) -> bytes:
    """Return the archive that `stack node add` copies to hosts.

    Raises:
        BuildError: something is not in the cache, and cannot be downloaded.
    """
    tree = interpreter_files(architecture, cache) | library_files(architecture, lock, cache)
    whole = completed(tree | own_files(code), code, architecture)
    return tar(below(f"stackyard-{code.version}", whole), TIME_WITHOUT_COMMIT, _QUICK_COMPRESSION)


def own_files(code: OwnCode) -> Tree:
    """Return Stackyard's files where the interpreter finds them."""
    return below(SITE_PACKAGES, code.files)


def completed(tree: Tree, code: OwnCode, architecture: str) -> Tree:
    """Add the programs, the licence and the two files that describe a package."""
    whole = tree | _programs(code)
    whole["licenses/stackyard/LICENSE"] = File(code.metadata("licenses/LICENSE").encode())
    release = {
        "version": code.version,
        "architecture": architecture,
        "glibc": _oldest_glibc(whole),
        "format": code.stored_format,
        "python": pinned(architecture)["python"].version,
        "code": code.digest,
    }
    whole["release.json"] = File(f"{json.dumps(release, indent=2)}\n".encode())
    whole["CONTENTS"] = File(checksums(whole))
    return whole


def _programs(code: OwnCode) -> Tree:
    """Return the programs in bin/, and for each a link that gives its process its name."""
    template = Path(__file__).with_name("program.in").read_text()
    tree = {}
    for name, module in re.findall(r"(?m)^(\S+) = (\S+):main$", code.metadata("entry_points.txt")):
        text = template.replace("@NAME@", name).replace("@MODULE@", module)
        tree[f"bin/{name}"] = File(text.encode(), is_program=True)
        tree[f"python/libexec/{name}"] = File(target=f"../bin/python{PYTHON}")
    return tree


def _oldest_glibc(tree: Tree) -> str:
    """Return the newest release of glibc that a program or library asks for."""
    programs = (file.content for file in tree.values() if file.content.startswith(b"\x7fELF"))
    asked = (minor for one in programs for minor in re.findall(rb"\0GLIBC_2\.(\d+)", one))
    return f"2.{max(map(int, asked))}"
