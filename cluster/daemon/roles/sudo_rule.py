"""Disables a manager's sudo rule, which ``stack node add`` installs, while it is a worker.

The rule lets a user reach the default socket without a password; `stack/hosts/steps.sh` writes it.
"""

from pathlib import Path
from typing import Final

from cluster.daemon.settings.config import DEFAULT_SOCKET
from cluster.runtime.log import log

_ACTIVE: Final = Path("/etc/sudoers.d/zz-stackyard")
_INACTIVE: Final = _ACTIVE.with_suffix(".demoted")  # sudo skips names with a dot


def switch_sudo_rule(socket: Path, *, is_manager: bool) -> None:
    """Turn the rule on or off, if the host has one for the daemon that serves `socket`."""
    if socket != DEFAULT_SOCKET:
        return
    old = _INACTIVE if is_manager else _ACTIVE
    new = _ACTIVE if is_manager else _INACTIVE
    try:
        if is_manager and _ACTIVE.exists():  # an inactive rule must not replace it
            return
        if old.exists():
            old.replace(new)
    except OSError:
        log.exception("cannot rename the sudo rule", file=str(old), to=str(new))
