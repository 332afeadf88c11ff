"""Gives the decision about a project's paths the disk of a server, for `survey`."""

import time
from collections.abc import Collection

from stack.features.migrate.facts import PathFacts
from stack.features.migrate.server_file_system import ServerFileSystem
from stack.hosts.host import Host
from stack.project_files.disk import ProjectDisk


class ServerDisk(ProjectDisk):
    """A project's files without their contents: enough to decide, but not to deploy."""

    def __init__(
        self, host: Host, directory: str, compose_file: str, mounted: Collection[str]
    ) -> None:
        self._server = ServerFileSystem(host, mounted)
        super().__init__(directory, compose_file, self._server)

    def facts_of(self, path: str) -> PathFacts:
        """Describe one of the mounted paths."""
        kind = self.kind(path)
        if kind == "special":
            return PathFacts(kind="special")
        in_git = self.in_git(path)
        if kind != "file":
            return PathFacts(kind="directory" if self.has_files(path) else "empty", in_git=in_git)
        place = self._server.realpath(path)
        changed = time.gmtime(self._server.lstat(place).st_mtime)
        return PathFacts(
            kind="binary" if self._server.is_binary(place) else "text",
            in_git=in_git,
            changed_at=time.strftime("%Y-%m-%dT%H:%M:%S", changed),
        )

    def ignore_rules(self, path: str, names: Collection[str]) -> dict[str, str]:  # noqa: ARG002
        """Return no rules. They explain why a running stack loses files, and there is none yet."""
        return {}
