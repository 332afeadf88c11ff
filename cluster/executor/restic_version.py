"""Checks the release of the host's restic, for ``stackd install`` and for off-site backups."""

import os
import re
import subprocess
from typing import Final

_OLDEST_MINOR: Final = 14
"""Releases before 0.14 cannot read the repositories that newer ones create."""

_TIMEOUT_S: Final = 30


def old_restic_warning() -> str:
    """Return a warning if restic is older than 0.14, and "" if it is newer or missing."""
    try:
        output = subprocess.check_output(["restic", "version"], text=True, timeout=_TIMEOUT_S)
    except OSError, subprocess.SubprocessError:
        return ""
    found = re.match(r"restic 0\.(\d+)\S*", output)
    if found is None or int(found[1]) >= _OLDEST_MINOR:
        return ""
    return (
        f"{found[0]} on {os.uname().nodename} cannot read the off-site backups of newer releases:"
        f" install 0.{_OLDEST_MINOR} or newer from restic.net as /usr/local/bin/restic"
    )
