"""Keeps the usage history of `sampler` in a file, so that it outlives a restart of ``stackd``.

The history is only for graphs. So a file that cannot be read or written is logged, and nothing
fails.
"""

import contextlib
import threading
import zlib
from pathlib import Path
from typing import Final

import msgspec

from cluster.features.usage.node.history import StoredHistory, UsageHistory
from cluster.runtime.log import log
from cluster.system.durable_files import TEMPORARY_SUFFIX, replace_file

FILE_NAME: Final = "usage-history"


class HistoryFile:
    """The file in a node's directory; its methods block, and any thread may call them."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / FILE_NAME
        self._writing = threading.Lock()

    def load(self) -> UsageHistory:
        """Return the saved history; an empty one if there is none, or it is damaged."""
        try:
            content = zlib.decompress(self._path.read_bytes())  # which verifies a checksum
            return UsageHistory.of(msgspec.msgpack.decode(content, type=StoredHistory))
        except FileNotFoundError:
            return UsageHistory()
        except (OSError, zlib.error, msgspec.DecodeError, ValueError) as error:
            log.warning("cannot read the usage history, beginning anew", error=str(error))
            return UsageHistory()

    def save(self, history: StoredHistory) -> None:
        """Replace the file. Its directory is not made, as a node deletes that when it leaves."""
        content = zlib.compress(msgspec.msgpack.encode(history), zlib.Z_BEST_SPEED)
        with self._writing:
            try:
                replace_file(self._path, [content])
            except OSError as error:
                log.warning("cannot save the usage history", error=str(error))
                with contextlib.suppress(OSError):  # half a file would take room on a full disk
                    self._path.with_name(FILE_NAME + TEMPORARY_SUFFIX).unlink()
