"""Finds files that tests have left on the machine, outside the checkout and temporary directories.

It looks where the programs that the tests run write by default. The rest of the machine is not
compared, as other programs write there during a run.
"""

from collections.abc import Iterable
from pathlib import Path

OF_THE_SYSTEM = (
    "etc/docker/*",
    "etc/stackyard*",
    "etc/systemd/system/stack*",
    "opt/containerd",
    "opt/stackyard*",
    "run/containerd",
    "run/docker",
    "run/stackyard*",
    "usr/local/bin/stack*",
    "var/lib/containerd",
    "var/lib/docker",
    "var/lib/docker/network/files/lb_*",
    "var/lib/stackyard*",
)
OF_THE_USER = (".ansible", ".config/stackyard", ".docker", ".local/share/pki", ".pki")


def watched_paths(root: Path = Path("/"), home: Path | None = None) -> set[Path]:
    """Return those of the watched paths that exist; a run of the tests must add none."""
    return _matches(root, OF_THE_SYSTEM) | _matches(home or Path.home(), OF_THE_USER)


def _matches(directory: Path, patterns: Iterable[str]) -> set[Path]:
    return {path for pattern in patterns for path in directory.glob(pattern)}
