"""Finds previews in the state: stacks that the cluster removes with all their data.

A preview owns every name that begins with its own name and an underscore. It has *ended* once it
has expired or a user has removed it, and stays in the state until all nodes are clean.
"""

from collections.abc import Iterator

from cluster.errors import FailedPrecondition
from cluster.model.stack import Preview, Stack
from cluster.store.state import ClusterState


def preview_of(state: ClusterState, name: str) -> Preview | None:
    """Return the preview with a stack's name, also one that has ended; None for other stacks."""
    stack = state.stack_by_name(name)
    return stack.preview if stack is not None else None


def is_preview(state: ClusterState, name: str) -> bool:
    """Whether a stack is a preview, or was one and is still being removed."""
    return preview_of(state, name) is not None


def previews_in(state: ClusterState) -> Iterator[tuple[Stack, Preview]]:
    """Yield all previews with their stacks, also those that have ended."""
    for stack in state.stacks.find("preview", ""):
        assert stack.preview is not None, "the index has no others"
        yield stack, stack.preview


def preview_owning(state: ClusterState, name: str) -> str:
    """Return the preview that owns the name of a volume or another object, "" for none."""
    owners = (stack.name for stack, _ in previews_in(state) if name.startswith(f"{stack.name}_"))
    return next(owners, "")


def being_removed(name: str, reason: str = "") -> FailedPrecondition:
    """Return the error for a use of a name while its preview is being removed."""
    return FailedPrecondition(
        f"preview {name} has ended and is still being removed{reason}",
        hint="choose another name, or wait until `stack ls` no longer shows it",
    ).naming_no_others()
