"""An API with volumes, for the commands that manage them."""

from typing import Any

from stack.engine_api.volume_archive import ArchiveWriter
from tests.unit.stack.cli.command_line import Cli


def volume(name: str, node: str, use: str, *services: str, **more: Any) -> dict[str, Any]:
    where = {"NodeID": f"id-{node}", "Node": node, "NodeState": "ready"}
    return {
        "Name": name,
        "Driver": "local",
        "Use": use,
        "Services": list(services),
        **where,
        **more,
    }


def archive(content: bytes) -> bytes:
    written = ArchiveWriter()
    written.add(content)
    return content + written.trailer()


class Volumes:
    """The answers about volumes, in front of those of the engine; `requests` has the others."""

    def __init__(self, cli: Cli) -> None:
        self.listed = [
            volume("data", "h2", "data", "db", Size=1500),
            volume("data", "h1", "copy", "db"),
            volume("old", "h3", "own", NodeState="down"),
            {**volume("lost", "h4", "data", "api"), "IsMissing": True},
            {"Name": "new", "Node": "h1", "NodeID": "id-h1", "Use": "data", "Services": ["api"]},
        ]
        self.archive = archive(b"tar" * 1024)
        self.error = ""
        self.backups: list[dict[str, Any]] = []
        self.paths: list[dict[str, Any]] = []
        self.requests: list[str] = []
        self._others = cli.engine.answer
        cli.engine.answer = self.answer  # type: ignore[method-assign]

    def answer(self, method: str, path: str, query: dict[str, str], body: Any) -> Any:
        _, found, rest = path.partition("/stackyard/volume")
        if not found:
            return self._others(method, path, query, body)
        if rest == "s":
            listed = {"Volumes": self.listed, "Paths": self.paths, "Copies": self.backups}
            return {**listed, "Unreported": ["h9"]}
        if rest.endswith("/archive"):
            return self.archive
        if rest.startswith("-jobs"):
            return {"Steps": ["copying to h3", "moved to h3"], "Error": self.error, "IsDone": True}
        self.requests.append(" ".join((method, rest, *query.values())))
        return {"ID": "j"} if rest.endswith("/move") else None
