"""Starts the program `stack-netd`; `netd_command` has its options."""

from cluster.daemon.missing_calls import add_missing_calls


def main() -> None:
    """Run the command."""
    add_missing_calls()  # before any module uses them
    from cluster.daemon.netd_command import netd

    netd()


if __name__ == "__main__":
    main()
