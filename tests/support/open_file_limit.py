"""Lowers the limit for open files of this process for a while."""

import resource
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def open_file_limit(most: int) -> Iterator[None]:
    """Lower the soft limit of open files as long as the context is open."""
    before, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (before, hard))
