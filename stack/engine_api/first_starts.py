"""Reads from the warnings of tasks which databases have data that may be incomplete.

A node warns if the first start of a service was interrupted (`cluster.executor.first_starts`). The
warning about a database ends with the option that keeps its data. The managers' guard and the
client take such a warning for a loss, until a restart that accepts it has ended the warning.
"""

from collections.abc import Iterable, Iterator

from stack.engine_api.losses import Loss, names_in_files
from stack.engine_api.phrases import KEEP_INCOMPLETE


def incomplete_data(stack: str, warnings: Iterable[str]) -> Iterator[Loss]:
    """Yield a loss for each of a task's warnings that asks the user to choose."""
    for warning in warnings:
        if name := KEEP_INCOMPLETE.after(warning):
            text = KEEP_INCOMPLETE.before(warning)
            yield Loss("incomplete", name, text, names_in_files(stack, name))
