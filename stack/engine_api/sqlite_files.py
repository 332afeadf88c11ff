"""Describes the files of a SQLite database, for nodes and for ``stack migrate``.

SQLite keeps a log beside the database: with committed rows in WAL mode, and otherwise with the
pages that undo an interrupted transaction. See https://sqlite.org/tempfiles.html.
"""

from typing import Final

HEADER: Final = b"SQLite format 3\0"
"""Begins each database that is not empty."""

LOG_SUFFIXES: Final = ("-wal", "-journal")
INDEX_SUFFIX: Final = "-shm"
"""SQLite makes this file again from the log."""

_USUAL_ENDINGS: Final = (".db", ".db3", ".s3db", ".sqlite", ".sqlite3")


def may_be_database(name: str, beginning: bytes) -> bool:
    """Whether a file is a SQLite database, or is empty and has the name of one."""
    if beginning:
        return beginning.startswith(HEADER)
    return name.lower().endswith(_USUAL_ENDINGS)
