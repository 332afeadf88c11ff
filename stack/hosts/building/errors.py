"""The error of a build. `stack.hosts.package` and `scripts/package` show its message."""

from stack.errors import StackError


class BuildError(StackError):
    """A package cannot be built."""
