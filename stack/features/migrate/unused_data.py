"""Names the data of services that were removed since a migration, such as the old front proxy.

It gets no backups, so ``stack cluster doctor --if-lost`` reports it. It cannot be removed
before ``--finish``, as the old containers mount it, and ``--undo`` needs it.
"""

import shlex
from collections.abc import Iterable, Iterator

from stack.engine.client import EngineClient
from stack.features.migrate.record import Record


def how_to_remove(client: EngineClient, records: Iterable[Record]) -> Iterator[str]:
    """Yield the lines that follow the end of these migrations; none if all their data is in use."""
    migrated: set[str] = set()
    for record in records:
        migrated.update(source for mounts in record.mounts.values() for source in mounts.values())
        migrated.update(volume.new for volume in record.anonymous)
    answer = client.volumes()
    listed = [
        one for one in (*answer["Volumes"], *answer.get("Paths", ())) if one["Name"] in migrated
    ]
    used = {one["Name"] for one in listed if one["Services"]}
    if unused := sorted({one["Name"] for one in listed} - used):
        yield "# No service uses this data any more, such as the certificates of a replaced proxy."
        yield "# Unless you need it, remove it. The files in the server's directories are kept:"
        yield shlex.join(["stack", "volume", "rm", *unused])
