"""Makes sure that a process which was told to end, or has failed, does end.

The time limit is kept by a thread of the interpreter that needs neither the event loop nor the GIL.
When the time is up, it prints the stacks of all threads, and exits with code 1.
"""

import asyncio
import faulthandler
import signal
from typing import Final

from cluster.errors import ClusterError, FatalStorageError, lacks_files
from cluster.runtime.log import log
from cluster.runtime.task_group import failure_watcher

LIMIT_S: Final = 30.0
"""The time that a process has after a failure."""

STOP_LIMIT_S: Final = 80.0
"""The time after a signal, in which a slow node also takes its leave. systemd kills after 90 s."""

_STDERR: Final = 2


class Ending:
    """Watches the running loop for signals, and the calling task and its children for failures."""

    def __init__(self) -> None:
        """Begin to watch."""
        self.stop = asyncio.Event()  # set by SIGTERM and SIGINT
        self._is_limited = self._has_failed = False
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.stop.set)
            # Unlike the loop's handler, this one also runs while the loop is blocked.
            signal.signal(number, lambda *_: self._start_time_limit(STOP_LIMIT_S))
        failure_watcher.set(self._on_failure)

    def _on_failure(self, error: BaseException, *, is_vital: bool) -> None:
        """Start the time limit, and log the error, if it is one that the process cannot survive."""
        if isinstance(error, BaseExceptionGroup):
            for part in error.exceptions:
                self._on_failure(part, is_vital=is_vital)
            return
        may_heal = not is_vital or isinstance(error, ClusterError) or lacks_files(error)
        if not self._has_failed and (isinstance(error, FatalStorageError) or not may_heal):
            self._has_failed = True
            self._start_time_limit(LIMIT_S)
            log.error("this process cannot go on", error=str(error) or type(error).__name__)

    def _start_time_limit(self, limit_s: float) -> None:
        if not self._is_limited:
            self._is_limited = True
            faulthandler.dump_traceback_later(limit_s, exit=True, file=_STDERR)
