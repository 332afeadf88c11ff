"""Starts the program `stack-netd`; `netd_command` has its options."""

from cluster.daemon.netd_command import netd


def main() -> None:
    """Run the command."""
    netd()


if __name__ == "__main__":
    main()
