"""``stack up``: Compose's command on top of `stack.cli.deploy`."""

from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any, Final

import click

from stack.cli.deploy import deploy
from stack.cli.lifecycle import restart, services_argument, stop
from stack.cli.logs import stack_logs
from stack.console.command_context import api_client
from stack.console.terminal import say
from stack.deploy.progress import has_ended
from stack.engine.client import EngineClient
from stack.errors import UsageError

_POLL_S: Final = 1
"""How often the command looks whether all tasks have ended, while it follows their logs."""

_LAST_LINES_S: Final = 2
"""How long it then waits for lines that are still on their way."""

_LEFT_OUT = ("stack", "is_detached", "dry_run", "plan_path")


@click.command(params=[one for one in deploy.params if one.name not in _LEFT_OUT])
@services_argument
@click.option("-d", "--detach", "--wait", is_flag=True, help="Return once the services run.")
@click.option("--no-deps", is_flag=True, help="Do not deploy the services' dependencies.")
@click.option("--force-recreate", is_flag=True, help="Also restart unchanged services.")
@click.pass_context
def up(ctx: click.Context, /, *, detach: bool, force_recreate: bool, **options: Any) -> None:
    """Deploy the project, or some services with their dependencies, and wait until they run.

    Without -d it then follows their logs, and Ctrl-C stops them. Exit codes are those of 'deploy'.
    """
    if options["names"] and options["prune"]:
        raise UsageError("--prune and --remove-orphans need the whole project: name no services")
    client = api_client(ctx)
    former_templates = {
        one["Spec"]["Name"]: one["Spec"]["TaskTemplate"] for one in client.services()
    }
    since = str(client.now_s() - 1)  # a little earlier, so that no first line is missed
    wanted = ctx.invoke(deploy, **options)
    names = [f"{wanted.name}_{one}" for one in options["names"]]
    names = names or [one["Name"] for one in wanted.services]
    if force_recreate:
        unchanged = [
            name
            for name in names
            if client.service(name)["Spec"]["TaskTemplate"] == former_templates.get(name)
        ]
        if unchanged:
            ctx.invoke(restart, names=unchanged, timeout_s=options["timeout_s"], stable_s=0)
    if not detach:
        _follow_logs(ctx, client, names, since)


def _follow_logs(ctx: click.Context, client: EngineClient, names: list[str], since: str) -> None:
    """Print the logs of services until all their tasks have ended; Ctrl-C stops the services."""
    try:
        say("Following the logs; Ctrl-C stops the services.", err=True)
        thread = ThreadPoolExecutor(1)  # ends with the process
        logs = thread.submit(ctx.invoke, stack_logs, names=names, since=since, follow=True)
        while not logs.done() and not all(map(has_ended, client.tasks({"service": names}))):
            wait([logs], _POLL_S)
        if wait([logs], _LAST_LINES_S).done:
            logs.result()
    except KeyboardInterrupt:
        ctx.invoke(stop, names=names)
        raise
