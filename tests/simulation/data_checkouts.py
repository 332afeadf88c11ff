"""The repository of the project of `data_simulation`, and its checkouts on three machines.

The files are real. Only git is not, as it would take longer to start than a command takes to run:
a checkout keeps the list of its tracked files where `tracked_lines` reads it.
"""

import hashlib
import shutil
from collections.abc import Callable
from itertools import count
from pathlib import Path

from tests.simulation.data_programs import (
    FILES,
    LOCAL_ROW,
    PROGRAMS,
    SOURCES,
    Files,
    Writer,
    files_in,
    rewrite_log,
)
from tests.simulation.data_scenarios import Scenario

COMPOSE_FILE = "compose.yml"
_INDEX = ".git/index"


def tracked_lines(repository: str) -> list[str]:
    """Stand in for ``git ls-files --stage``."""
    return Path(repository, _INDEX).read_text().splitlines() if repository else []


class Checkout:
    """The project's directory on one machine; `hostname` is that of a host if it is on a node."""

    def __init__(self, name: str, top: Path, hostname: str, *, has_git: bool) -> None:
        self.name = name
        self.top = top
        self.hostname = hostname
        self.has_git = has_git
        self._pulled: Files = {}

    def pull(self, committed: Files, writer: Writer) -> None:
        """Bring what was committed since the last time, except to files that were changed here."""
        writer.make_directory(self.top)
        for name in sorted(committed.keys() | self._pulled.keys()):
            file, last = self.top / name, self._pulled.get(name)
            if committed.get(name) == last or file.is_dir():
                continue
            if last != (file.read_bytes() if file.exists() else None):
                continue
            if name in committed:
                writer.put(file, committed[name])
            else:
                writer.remove(file)
        self._pulled = dict(committed)
        if self.has_git:
            files = {COMPOSE_FILE: b"", **committed}
            lines = (f"100644 {_blob_id(files[name])} 0\t{name}\n" for name in sorted(files))
            writer.put(self.top / _INDEX, "".join(lines).encode())

    def is_committed(self, name: str) -> bool:
        return name in self._pulled

    def files_of(self, path: str) -> dict[str, bytes]:
        """Return the files at or below a path, by their paths in the project."""
        return files_in(self.top / path, path)


class Repository:
    """What is committed, and the checkouts. Without git, files are copied as git would do it."""

    def __init__(self, scenario: Scenario, root: Path, now_ns: Callable[[], int]) -> None:
        self.paths = [one.removeprefix("./") for one in scenario.sources if one.startswith("./")]
        self.data_paths = [one for one in self.paths if one in PROGRAMS]
        self.source_paths = [one for one in self.paths if one in SOURCES]
        self._root = root
        self._has_git = scenario.has_git
        self._now_ns = now_ns
        self._numbers = count(1)
        self._committed = {name: b"first\n" for p in self.source_paths for name in SOURCES[p]}
        self.laptop = self._checkout("the laptop", "laptop")
        self.server = self._checkout("the node", scenario.server)
        for path in self.data_paths:
            if path in FILES or scenario.local_data in ("tracked", "untracked"):
                self.work_locally(path, rewrites=True, commits=scenario.local_data == "tracked")
            elif scenario.local_data == "empty":
                self._committed[f"{path}/.gitkeep"] = b""

    def pulled(self, checkout: Checkout) -> Checkout:
        checkout.pull(self._committed, self._writer())
        return checkout

    def pipeline(self) -> Checkout:
        """Return a fresh checkout, in another directory each time."""
        shutil.rmtree(self._root / "pipeline", ignore_errors=True)
        top = self._root / f"pipeline/{next(self._numbers)}/shop"
        return self.pulled(Checkout("a pipeline", top, "pipeline", has_git=self._has_git))

    def edit(self, name: str) -> None:
        self._committed[name] = f"edit {next(self._numbers)}\n".encode()

    def add_or_delete(self, name: str) -> str:
        """Commit a new file, or its removal; return a verb for what was done."""
        if self._committed.pop(name, None) is not None:
            return "deletes"
        self.edit(name)
        return "adds"

    def work_locally(self, path: str, *, rewrites: bool, commits: bool) -> None:
        """Run the program of a path on the laptop."""
        place, writer = self.pulled(self.laptop).top / path, self._writer()
        PROGRAMS[path](writer, place)
        if rewrites:
            rewrite_log(writer, path, place)
        if commits:
            others = {n: c for n, c in self._committed.items() if not n.startswith(path)}
            self._committed = others | self.laptop.files_of(path)
            self.pulled(self.laptop)

    def _checkout(self, name: str, hostname: str) -> Checkout:
        return Checkout(name, self._root / hostname / "shop", hostname, has_git=self._has_git)

    def _writer(self) -> Writer:
        return Writer(LOCAL_ROW + f"{next(self._numbers)}\n".encode(), self._now_ns())


def _blob_id(content: bytes) -> str:
    """Return the ID by which git knows a file's content."""
    return hashlib.sha1(b"blob %d\0%b" % (len(content), content), usedforsecurity=False).hexdigest()
