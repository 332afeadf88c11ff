"""Turns the sudo rule that ``stack node add`` gives a manager off while the node is a worker.

The rule lets a user reach the default socket without a password; `stack/hosts/steps.sh` writes it.
"""

from pathlib import Path
from typing import Final

from cluster.daemon.config import DEFAULT_SOCKET
from cluster.log import log

_ACTIVE: Final = Path("/etc/sudoers.d/zz-stackyard")
_INACTIVE: Final = _ACTIVE.with_suffix(".demoted")  # sudo skips names with a dot


def switch_sudo_rule(socket: Path, *, is_manager: bool) -> None:
    """Turn the rule on or off, if the host has one for the daemon that serves `socket`."""
    old, new = (_INACTIVE, _ACTIVE) if is_manager else (_ACTIVE, _INACTIVE)
    try:
        if socket == DEFAULT_SOCKET and old.exists() and not (is_manager and new.exists()):
            old.replace(new)
    except OSError:
        log.exception("cannot rename the sudo rule", file=str(old), to=str(new))
