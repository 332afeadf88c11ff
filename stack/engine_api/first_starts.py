"""Describes as losses the databases whose data may be incomplete.

A node reports that the first start of a database was interrupted (`cluster.executor.first_starts`).
The managers' guard and the client take that for a loss, until a restart that accepts it.
"""

from collections.abc import Iterator, Mapping

from stack.engine_api.losses import Loss, names_in_files


def incomplete_data(stack: str, problems: Mapping[str, str]) -> Iterator[Loss]:
    """Yield a loss for each problem that a task has with a volume or a path."""
    for name, text in problems.items():
        yield Loss("incomplete", name, text, names_in_files(stack, name))
