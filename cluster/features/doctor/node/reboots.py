"""Finds out whether this host needs a reboot to finish its updates."""

import re
from pathlib import Path
from typing import Final

_MARKS: Final = ("run/reboot-required", "run/reboot-needed")  # of Debian and Ubuntu, and of SUSE
_KERNEL: Final = "vmlinuz-"


def reboot_reason(root: Path, running: str) -> str:
    """Return why a host with these files and this kernel needs a reboot, or else ""; blocks.

    Only kernels of the running one's flavour count, as the boot loader may never choose another.
    """
    installed = (path.name.removeprefix(_KERNEL) for path in root.glob(f"boot/{_KERNEL}*"))
    alike = [release for release in installed if _flavour(release) == _flavour(running)]
    newest = max([running, *alike], key=_version)
    if newest != running:
        return f"it runs Linux {running}, and {newest} is installed"
    for mark in _MARKS:
        if (root / mark).exists():
            return f"an update has left /{mark}"
    return ""


def _flavour(release: str) -> list[str]:
    """Return the words of a release: "cloud" and "amd" for 6.1.0-18-cloud-amd64."""
    return re.findall(r"[A-Za-z]+", release)


def _version(release: str) -> list[list[int]]:
    """Return the numbers of a release in groups, so that 427.el9 comes before 427.8.1.el9."""
    groups = re.split(r"[A-Za-z]+", release)
    return [[int(number) for number in re.findall(r"\d+", group)] for group in groups]
