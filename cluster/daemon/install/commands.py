"""Declares ``stackd install`` and ``stackd uninstall``, which `installation` carries out.

What they need is imported when they run, as the daemon starts faster without it.
"""

import os
import sys

import click

from cluster.daemon.settings.command_line import errors_printed
lazy from cluster.daemon.install.installation import Installation
lazy from cluster.errors import PermissionDenied


@click.command(
    "install",
    context_settings={"ignore_unknown_options": True, "help_option_names": ["-h", "--help"]},
)
@click.option("--reset", is_flag=True, help="Forget the options of earlier installations.")
@click.argument("options", nargs=-1, type=click.UNPROCESSED, metavar="[OPTION OF STACKD]...")
def install(*, reset: bool, options: tuple[str, ...]) -> None:
    """Install or upgrade stackd and stack-netd as systemd services.

    Checks the host's requirements and installs systemd units, symlinks and shell completion. Then
    it starts both daemons and waits until they respond. Other programs' files are left alone.

    Takes all options of stackd, such as --host, and keeps them for the next time.
    """
    with errors_printed("stackd"):
        _installation("install").install(options, reset=reset)


@click.command("uninstall")
@click.option("--purge", is_flag=True, help="Delete the state of the node too.")
@click.option("--force", is_flag=True, help="Uninstall even if in a cluster.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before the state is deleted.")
def uninstall(*, purge: bool, force: bool, yes: bool) -> None:
    """Stop stackd and stack-netd, and undo `stackd install`.

    Leave the cluster first: that removes the containers of tasks. With --force they continue to
    run, and nothing replaces them.
    """
    if purge and not yes and not sys.stdin.isatty():
        raise click.UsageError("--purge: needs --yes without a terminal")
    with errors_printed("stackd"):
        installation = _installation("uninstall")
        installation.check_membership(force=force)
        if purge and not yes:
            question = f"Delete {installation.state_dir}, with the keys of this node?"
            click.confirm(question, abort=True, err=True)
        installation.uninstall(purge=purge)


def _installation(command: str) -> Installation:
    if os.geteuid() != 0:
        raise PermissionDenied(f"only root can do this: sudo {sys.argv[0]} {command}")
    return Installation()
