"""Defines the steps for a directory that a volume has taken over, when its data is to change.

`leader.host_directories` orders them, and `node.host_directories` carries them out.
"""

from typing import Final

from cluster.features.volumes.steps import TransferStep
from cluster.model.messages.node_step import NodeStep
from cluster.model.spec_struct import Labels
from stack.engine_api.host_paths import PATH_LABEL

KEEPS_DIRECTORIES: Final = "restores into directories"
"""What a node reports if it accepts these steps; one that forbids host-binds does not."""

UNCHANGED: Final = "stays as it is, and will no longer be used"
"""What is said of a single file, and of a directory on a node without these steps."""


def is_whole_project(labels: Labels) -> bool:
    """Whether the volume with these labels stands for the project's directory, or one above it."""
    return set(labels.get(PATH_LABEL, "").split("/")) <= {".", "..", "~"}


class KeepDirectory(TransferStep, frozen=True, kw_only=True, tag="keep directory"):
    """Arranges that a transfer's exchange puts the new data into the volume's directory.

    The new data is staged, or in the aside `source`. It returns a line for the user.
    """

    source: str = ""


class LeaveDirectory(NodeStep, frozen=True, kw_only=True, tag="leave directory"):
    """Marks the directory of an old copy as outdated, and returns a line for the user.

    Its files stay in their places if a service has a bind mount of them: that is the `user`.
    """

    volume: str
    user: str = ""
