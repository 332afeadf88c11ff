"""``stack volume recover``: lets a copy take the place of a volume that is lost."""

from __future__ import annotations

import click

from stack.console.command_context import pass_client
from stack.console.confirmation import confirm, yes_option
from stack.console.terminal import say
from stack.console.volume_jobs import follow_job
from stack.engine.client import EngineClient


@click.command("recover")
@click.argument("name", metavar="VOLUME")
@click.option("--from", "node", default="", metavar="NODE", help="Take this node's copy, if older.")
@click.option("--dry-run", is_flag=True, help="Only say which copy it would take.")
@yes_option
@pass_client
def recover(client: EngineClient, name: str, *, node: str, dry_run: bool, yes: bool) -> None:
    """Let the newest copy take the place of a volume whose node is lost.

    Its services continue on the node with the copy, and their other volumes are recovered with it.
    What was written after the copy is missing. If the old node comes back, its containers are
    stopped and its volume is set aside under another name.
    """
    plan = client.volume_recovery(name, node)
    for sentence in plan["Consequences"]:
        say(sentence)
    if not dry_run:
        confirm(f"Recover {', '.join(plan['Volumes'])} on {plan['Node']}?", yes=yes)
        follow_job(client, name, client.recover_volume(name, plan["NodeID"]))
