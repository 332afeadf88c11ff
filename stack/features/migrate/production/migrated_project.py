"""Reads a migrated project's compose files as they are now, and writes its override beside them."""

import posixpath
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from stack.compose.loader import Loaded, load
from stack.compose.source import OWN_OVERRIDE, OWN_OVERRIDES, SourceFile
from stack.engine.payloads import Json
from stack.errors import StackError
from stack.features.migrate.containers import PROJECT_LABEL, project_of, settings_of
from stack.features.migrate.facts import Facts
from stack.features.migrate.record import Record
from stack.features.migrate.server_files import read_server_files
from stack.features.migrate.survey import load_project, profiles_of
from stack.hosts.host import Host

# The file appears whole or not at all, and never in the place of another file or a link.
_WRITE: Final = """
new=$(mktemp "$1.XXXXXX"); trap 'rm -f "$new"' EXIT
printf %s "$2" >"$new"
chmod 644 "$new"; chown -h --reference="${1%/*}/" "$new"; sync "$new"
ln -T "$new" "$1"
"""


class MigratedProject:
    """A project whose old containers still exist.

    Attributes:
        facts: only those about its files and its old containers.
        loaded: its files without the override.
        inspected: the old containers by ID, as the engine shows them.
        kept_text: the content of the override, if that exists already.
    """

    def __init__(self, host: Host, record: Record, shown: Sequence[Json]) -> None:
        """Read it; `shown` has all containers of the server."""
        self.name = record.project
        self.home = record.home
        self.inspected = {one["Id"]: one for one in shown if project_of(one) == self.name}
        containers = tuple(one for one in record.containers if one.id in self.inspected)
        live = [container for container in record.containers if container.is_live]
        if not all(container in containers for container in live):
            raise StackError(
                f"old containers of {self.name} have been removed, and only they have named its"
                ' files: see "Steps to production" in docs/reference/migrate.md'
            )
        newest = max(live, key=lambda container: container.created_at)
        mounted = [mount.source for container in containers for mount in container.mounts]
        labels = self.inspected[newest.id]["Config"]["Labels"]
        source = read_server_files(host, labels, mounted)
        paths = [posixpath.join(source.directory, name) for name in _file_names(record, shown)]
        self.path = next((path for path in paths if source.read_file(path) is not None), paths[0])
        self.kept_text = source.read_file(self.path)
        files = tuple(file for file in source.files if file.name != self.path)
        self._host = host
        self._source = replace(source, files=files)
        self._services = {container.service for container in live}
        self.loaded = load_project(self._source, self.name, self._services)
        self.facts = Facts(
            compose=self.loaded.compose,
            directory=source.directory,
            containers=containers,
            settings={key: settings_of(one) for key, one in self.inspected.items()},
            files=(*(file.name for file in files), self.path),
            env_files=source.chosen_env_files,
            profiles=profiles_of(self.loaded, self._services),
        )

    def with_override(self, text: bytes) -> Loaded:
        """Load the project as its printed deployment will.

        Raises:
            ComposeError: the files do not fit together.
        """
        source = replace(self._source, files=(*self._source.files, SourceFile(self.path, text)))
        return load(source, self.name, self.facts.profiles)

    def write(self, text: bytes) -> None:
        """Create the override file."""
        self._host.run(_WRITE, self.path, text.decode())


def _file_names(record: Record, shown: Sequence[Json]) -> tuple[str, ...]:
    """Return the usual names, unless another project has the same directory."""
    others = (one for one in shown if project_of(one) not in {"", record.project})
    directories = {one["Config"]["Labels"].get(f"{PROJECT_LABEL}.working_dir") for one in others}
    if record.directory in directories:
        return (OWN_OVERRIDE.replace(".yaml", f"-{record.project}.yaml"),)
    return OWN_OVERRIDES
