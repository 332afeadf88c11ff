"""Starts the program `stackd` with lean libraries; `stackd_command` has its options."""

from __future__ import annotations

from cluster.daemon.quick_imports import quick_imports


def main() -> None:
    """Run the command."""
    with quick_imports():
        from cluster.daemon.stackd_command import stackd

    stackd()


if __name__ == "__main__":
    main()
