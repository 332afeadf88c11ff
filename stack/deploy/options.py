"""Options of commands that deploy a stack or wait for one."""

import msgspec

from stack.engine_api.rollout_rules import OnFailure


class WaitOptions(msgspec.Struct, frozen=True):
    """How long to wait for a stack, and how long it must then run, in seconds.

    Managers that watch a detached deployment use the same times.
    """

    timeout_s: float
    stable_s: float
    is_detached: bool = False


class StackOptions(msgspec.Struct, frozen=True):
    """Options that apply to the whole stack."""

    prune: bool = False  # remove objects that the files do not name
    atomic: bool | None = None  # None for the default, as neither option was given
    no_backup: bool = False  # of the volumes, before a new image or a job
    wait_s: float = 0.0  # for another deployment of the stack to end

    @property
    def on_failure(self) -> OnFailure:
        """What the leader does if the deployment fails."""
        if self.atomic is None:
            return "return"
        return "atomic" if self.atomic else "stay"
