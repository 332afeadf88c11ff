"""Gives a host of Debian what Ubuntu 26.04 on Oracle Cloud has in its place."""

import platform

from tools.lab.programs import tool

CLOSED_RULES = """\
# Only SSH gets in.
*raw
:PREROUTING ACCEPT [0:0]
COMMIT
*filter
:INPUT ACCEPT [0:0]
:FORWARD ACCEPT [0:0]
:OUTPUT ACCEPT [0:0]
-A INPUT -i lo -j ACCEPT
-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p tcp --dport 22 -j ACCEPT
-A INPUT -j REJECT
-A FORWARD -j REJECT
COMMIT
"""


def uutils_script(root: str = "") -> str:
    """Return a script that puts Debian unstable's uutils, dpkg, tar and rsync below `root`.

    They come with their libraries. It replaces files below /usr, so that must be a private layer.
    """
    there = f"{tool('uutils').resolve()}/usr"
    libraries = f"lib/{platform.machine()}-linux-gnu"
    return f"""
        cp -a --remove-destination {there}/{libraries}/*.so* {root}/usr/{libraries}/
        (cd {there}/bin; cp -a --remove-destination coreutils dpkg tar {root}/usr/bin/)
        [ ! -e {root}/usr/bin/rsync ] || cp --remove-destination {there}/bin/rsync {root}/usr/bin/
        cp -a --remove-destination {there}/lib/cargo/bin/coreutils/* {root}/usr/bin/
    """
