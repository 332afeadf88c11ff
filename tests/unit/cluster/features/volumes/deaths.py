"""Lets a node die before one of its changes to the disk."""

import contextlib
import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.system import libc


class Death(Exception):
    pass


@contextlib.contextmanager
def dying_at(number: int) -> Iterator[list[Death]]:
    calls = itertools.count()
    deaths = []

    def mortal(change):
        def call(*arguments, **options):
            if next(calls) >= number:
                deaths.append(Death())
                raise deaths[-1]
            return change(*arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Death):
        for name in ("rename", "mkdir", "unlink", "symlink_to", "touch", "rmdir"):
            patch.setattr(Path, name, mortal(getattr(Path, name)))
        patch.setattr(libc, "exchange", mortal(libc.exchange))
        yield deaths
