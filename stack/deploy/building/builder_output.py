"""Passes the output of a builder on: to a function that holds it back, or to standard error.

`stack.deploy.building.build` chooses between the two.
"""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Final
lazy from threading import Thread  # few deployments build

from stack.deploy.secrets.hidden_values import hides_values, without_hidden

TakeOutput = Callable[[str], None]

_LAST_OUTPUT_S: Final = 5.0
"""How long to wait for the end of a program's output, as a child of it may keep the pipe open."""


def print_at_once(text: str) -> None:
    """Print output of a builder to standard error, without the values of secrets."""
    sys.stderr.write(without_hidden(text))
    sys.stderr.flush()


def descriptor_for(take: TakeOutput) -> AbstractContextManager[int]:
    """Return a context with a descriptor through which another program's lines reach `take`.

    For `print_at_once` a terminal is handed over as it is, so that the program can draw there.
    """
    if take is print_at_once and (sys.stderr.isatty() or not hides_values()):
        return nullcontext(sys.stderr.fileno())
    return _pipe_to(take)


@contextmanager
def _pipe_to(take: TakeOutput) -> Iterator[int]:
    reading, writing = os.pipe()
    copier = Thread(target=_copy_lines, args=(reading, take), daemon=True)
    copier.start()
    try:
        yield writing
    finally:
        os.close(writing)
        copier.join(_LAST_OUTPUT_S)


def _copy_lines(descriptor: int, take: TakeOutput) -> None:
    with open(descriptor, encoding="utf-8", errors="replace", newline="\n") as lines:
        for line in lines:
            take(line)
