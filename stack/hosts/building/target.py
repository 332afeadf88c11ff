"""Names the systems that packages are built for, and the places inside a package."""

from typing import Final, NamedTuple


class Architecture(NamedTuple):
    """What others call an architecture."""

    conda: str
    debian: str


ARCHITECTURES: Final = {
    "x86_64": Architecture(conda="linux-64", debian="amd64"),
    "aarch64": Architecture(conda="linux-aarch64", debian="arm64"),
}
"""The keys are the kernel's names."""

PYTHON: Final = "3.15"

NEWEST_GLIBC_MINOR: Final = 28
"""Wheels that need more than glibc 2.28 (Debian 10, Ubuntu 20.04, RHEL 8) are not taken."""

DEB_DIRECTORY: Final = "usr/lib/stackyard"
LIBRARY: Final = f"python/lib/python{PYTHON}"
SITE_PACKAGES: Final = f"{LIBRARY}/site-packages"
