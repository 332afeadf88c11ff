"""Joins a described stack with the project that it was made from, which pure code does not see."""

from collections.abc import Callable

from stack.compose.loader import Loaded
from stack.translate.stack_spec import StackSpec


class ProjectStack(StackSpec, frozen=True, kw_only=True):
    """A stack from a user's project, whose inputs the cluster remembers."""

    loaded: Loaded
    check_new: Callable[[], None]  # refuses a stack that should not be created
