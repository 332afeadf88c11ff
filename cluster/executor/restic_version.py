"""Checks the release of the host's restic, for ``stackd install`` and for off-site backups."""

import os
import re
import subprocess


def old_restic_warning() -> str:
    """Return a warning if restic is older than 0.14, and "" if it is newer or missing."""
    try:
        said = subprocess.check_output(["restic", "version"], text=True, timeout=30)
    except (OSError, subprocess.SubprocessError):
        return ""
    found = re.match(r"restic 0\.(\d+)\S*", said)
    if found is None or int(found[1]) >= 14:
        return ""
    return (
        f"{found[0]} on {os.uname().nodename} cannot read the off-site backups of newer releases:"
        " install 0.14 or newer from restic.net as /usr/local/bin/restic"
    )
