"""Decides when the C library returns large blocks of memory to the system."""

import contextlib
from collections.abc import Iterator
from typing import Final

from cluster.system import libc

_M_TRIM_THRESHOLD: Final = -1  # <malloc.h>
_LARGE_BYTES: Final = 128 << 10

_BUFFER_BYTES: Final = 4 << 20
"""The buffers of a transfer are smaller than this."""

_SPARE_BYTES: Final = 16 << 20
"""So much free memory stays at the end of the heap while buffers are reused."""


class _Heap:
    """The settings of this process's heap; only one thread may change them."""

    def __init__(self) -> None:
        self._returns_large_blocks = False
        self._transfers = 0

    def return_large_blocks(self) -> None:
        """Have large blocks of memory go back to the system as soon as they are freed.

        On the heap they would leave lasting gaps. `stack-netd` does not use this, because there it
        doubles the CPU time of a change of rules.
        """
        self._returns_large_blocks = True
        libc.mallopt(libc.M_MMAP_THRESHOLD, _LARGE_BYTES)

    @contextlib.contextmanager
    def reusing_buffers(self) -> Iterator[None]:
        """Suspend `return_large_blocks` during a transfer.

        Each chunk is copied several times on its way through TLS. Fresh pages for every copy take
        more CPU time than the copies and the encryption.
        """
        self._transfers += 1
        self._set_thresholds(_BUFFER_BYTES, _SPARE_BYTES)
        try:
            yield
        finally:
            self._transfers -= 1
            if not self._transfers:
                self._set_thresholds(_LARGE_BYTES, _LARGE_BYTES)

    def _set_thresholds(self, mmap_bytes: int, trim_bytes: int) -> None:
        if self._returns_large_blocks:  # otherwise the C library adapts both by itself
            libc.mallopt(libc.M_MMAP_THRESHOLD, mmap_bytes)
            libc.mallopt(_M_TRIM_THRESHOLD, trim_bytes)


heap: Final = _Heap()
