"""Starts the program `stackd`; `stackd_command` has its options."""

from cluster.daemon.stackd_command import stackd


def main() -> None:
    """Run the command."""
    stackd()


if __name__ == "__main__":
    main()
