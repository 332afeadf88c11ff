"""Options of commands that deploy a stack or wait for one."""

import msgspec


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
    atomic: bool = False  # roll all services back if one fails
    no_backup: bool = False  # of the volumes, before a new image or a job
    wait_s: float = 0.0  # for another deployment of the stack to end
