"""Starts the program `stack-netd` without loading TLS; `netd_command` has its options."""

from __future__ import annotations

from cluster.daemon.quick_imports import quick_imports
from stack.lean_imports import stand_ins


def main() -> None:
    """Run the command without TLS, which is of no use here: all sockets are of this machine."""
    with quick_imports():
        with stand_ins({"ssl": None}):
            import asyncio  # noqa: F401
        from cluster.daemon.netd_command import netd

    netd()


if __name__ == "__main__":
    main()
