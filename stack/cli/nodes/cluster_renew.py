"""``stack cluster renew``: replaces expired certificates through `stack.hosts.renewal`."""

import contextlib
import functools
import os
from pathlib import Path
from typing import Final

import click

from stack.cli.nodes.node_hosts import open_fleet, user_option
from stack.console.command_context import now_s, pass_client
from stack.console.confirmation import read_secret
from stack.console.duration_type import seconds_option
from stack.console.terminal import one_line, say
from stack.engine.client import EngineClient
from stack.errors import Unavailable
from stack.hosts.renewal import Renewal

_TIMEOUT_S: Final = 120
"""The default of --timeout; an election and a node's return usually take seconds."""

_KEY_VARIABLE: Final = "STACK_UNLOCK_KEY"


@click.command("renew")
@user_option
@click.option(
    "--key-file",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="File with the key for locked managers. Default: $STACK_UNLOCK_KEY, else the key that a"
    " working manager has, else a prompt.",
)
@seconds_option(
    "--timeout", "timeout_s", default=_TIMEOUT_S, text="How long to wait for a leader or a node."
)
@pass_client
def renew(client: EngineClient, *, user: str, key_file: Path | None, timeout_s: float) -> None:
    """Bring back nodes with expired certificates, over SSH.

    The nodes keep their IDs, roles, labels and volumes. No leader is needed, but more than half of
    the managers must be switched on. Locked managers are unlocked. A removed node gets no
    certificate. Hosts that cannot be reached are named; run the command again for them.
    """

    @functools.cache
    def unlock_key() -> str:
        if key_file is None and _KEY_VARIABLE not in os.environ:
            with contextlib.suppress(Unavailable):
                if key := client.unlock_key():
                    return key
        return read_secret(key_file, _KEY_VARIABLE, "Unlock key")

    with open_fleet() as fleet:
        renewal = Renewal(
            client,
            fleet,
            user=user or client.endpoint.user,
            unlock_key=unlock_key,
            now_s=now_s,
            timeout_s=timeout_s,
        )
        names = renewal.run()
    if names:
        say(one_line(f"Back in the cluster: {', '.join(names)}."))
    say("All nodes have valid certificates.")
