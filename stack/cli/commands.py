"""The ``stack`` command: its options, and the table of its subcommands.

The module of a command is imported when the command runs.
"""

from __future__ import annotations

import sys

from stack.cli.parser import lazy_click as click

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

HELP = """Deploy Compose files on several hosts, and manage the cluster that runs them.

\b
To begin:
  stack node add root@h1 root@h2 root@h3    make hosts a cluster, through ssh
  stack deploy -c docker-compose.yml shop   run a compose file as the stack 'shop'
  stack status shop                         see whether it is running
  stack dashboard                           see the cluster in a browser

\b
Or without ssh, as root:
  stackd install                            start the daemons; run it on each host
  stack cluster init                        make this host the first manager
  stack cluster join --token TOKEN ADDRESS  add another host; 'init' prints this line
"""

EXIT_CODES = """\b
Exit codes:
  0  success
  1  the cluster refused the request, cannot be reached, or does not run the stack
  2  wrong usage or an invalid compose file
"""


def _complete_contexts(_ctx: object, _param: object, incomplete: str) -> Any:
    from stack.cli.name_completion import complete_contexts  # slow to import

    return complete_contexts(incomplete)


def _print_version(ctx: Any, param: object, value: bool) -> None:  # noqa: ARG001, FBT001
    if value and not ctx.resilient_parsing:
        from stack.version import package_version  # only who wants to know needs it

        click.echo(f"stack, version {package_version()}")
        ctx.exit()


SECTIONS = {
    "Stacks": {
        "deploy": ("deploy:deploy", "Deploy or update a stack from a compose file."),
        "build": ("build:build", "Build the images of a compose project."),
        "diff": ("diff:diff", "Show what a deployment would change."),
        "status": ("status:status", "Show the status of a stack's services."),
        "wait": ("history:wait", "Wait until all services of a stack are running."),
        "ls": ("ls:ls", "List stacks."),
        "ps": ("services:ps", "List the tasks of a stack."),
        "services": ("services:services", "List the services of a stack."),
        "top": ("top:top", "Show what nodes, services and tasks use."),
        "logs": ("logs:stack_logs", "Show the logs of a stack, service or task."),
        "exec": ("exec:exec_", "Run a command in a task, on any node."),
        "cp": ("cp:cp", "Copy files from and to a task, on any node."),
        "attach": ("attach:attach", "Connect to the main process of a task."),
        "history": ("history:history", "List the revisions of a stack."),
        "rollback": ("history:rollback", "Roll back a stack to an earlier revision."),
        "rm": ("remove:rm", "Remove stacks."),
        "unlock": ("status:unlock", "Release the deployment lock of a stack."),
    },
    "Compose files": {
        "config": ("config:config", "Validate a compose project and print it."),
        "check": ("check:check", "Check a compose project for problems on several nodes."),
        "import": ("import_stack:import_stack", "Write compose files for a running stack."),
    },
    "Cluster": {
        "cluster": ("cluster:cluster", "Manage the cluster."),
        "node": ("node:node", "Manage nodes."),
        "service": ("service:service", "Manage services."),
        "network": ("network:network", "Manage networks."),
        "entry": ("entry:entry", "Manage the entry, which gives services domains and HTTPS."),
        "image": ("image:image", "Manage images that the cluster keeps."),
        "volume": ("volume:volume", "Manage named volumes."),
        "secret": ("secrets_and_configs:secret", "Manage secrets."),
        "configs": ("secrets_and_configs:configs", "Manage configs of services."),
        "token": ("token:token", "Manage deploy tokens."),
        "audit": ("audit:audit", "Show the audit log of the cluster."),
        "dashboard": ("ui:ui", "Open the dashboard in a browser."),
        "ui": ("ui:ui", "Open the dashboard in a browser."),
    },
    "Tools": {
        "completion": ("completion:completion", "Print a shell completion script."),
        "version": ("versions:version", "Show the versions of client, daemon and engine."),
        "system": ("system:system", "Low-level commands for other tools."),
    },
}
"""The commands as ``stack --help`` groups them: where each is in `stack.cli`, and its summary."""

_ALIASES = {"secrets": "secret"}
_OF_CONFIGS = ("ls", "create", "inspect", "rm")
_DETACHING = ("deploy", "rollback")
_VALUES = {
    **dict.fromkeys(("1", "t", "true"), "--detach"),
    **dict.fromkeys(("0", "f", "false"), "--no-detach"),
}
"""The flags for values that Docker's client accepts; click rejects others."""


def import_command(name: str) -> Any:
    """Import a command; None if there is none."""
    for rows in SECTIONS.values():
        if name in rows:
            module, _, attribute = rows[name][0].partition(":")
            __import__(f"stack.cli.{module}")  # `importlib` imports more
            return getattr(sys.modules[f"stack.cli.{module}"], attribute)
    return None


def without_alias(words: list[str]) -> list[str]:
    """Replace other spellings: ``secrets ls``, ``config ls``, and ``deploy --detach=true``."""
    if words[0] == "config" and words[1:2] and words[1] in _OF_CONFIGS:
        return ["configs", *words[1:]]
    if words[0] == "entry" and all(w[:1] == "-" and w not in ("--help", "-h") for w in words[1:2]):
        return ["entry", "status", *words[1:]]
    if words[0] in _DETACHING:
        return [_without_value(word) for word in words]
    return [_ALIASES.get(words[0], words[0]), *words[1:]]


def _without_value(word: str) -> str:
    name, _, value = word.partition("=")
    return _VALUES.get(value.lower(), word) if name in ("--detach", "-d") else word


@click.command("stack", help=HELP, epilog=EXIT_CODES)
@click.option(
    "-H",
    "--host",
    metavar="ADDRESS",
    help="Engine API to connect to: unix:///path, tcp://address:port or ssh://user@host. "
    "Default: $DOCKER_HOST, else the current context, else the socket of stackd, else that of the "
    "Docker Engine.",
)
@click.option(
    "--context",
    default="",
    metavar="NAME",
    shell_complete=_complete_contexts,
    help="Context of Docker's client to connect to. Default: $DOCKER_CONTEXT, else the one of "
    "'docker context use'.",
)
@click.option(
    "--token-file",
    type=click.Path(exists=True, dir_okay=False),
    metavar="FILE",
    help="File with a deploy token to authenticate with. Default: $STACK_TOKEN.",
)
@click.option(
    "--version",
    is_flag=True,
    expose_value=False,
    is_eager=True,
    callback=_print_version,
    help="Show the version and exit.",
)
@click.pass_context
def root(ctx: click.Context, host: str | None, context: str, token_file: str | None) -> None:
    """The options of ``stack`` itself; `HELP` is its description."""
    set_target(ctx, host, context, token_file)


def set_target(ctx: Any, host: str | None, context: str | None, token_file: str | None) -> None:
    """Store where commands connect in our context, or for completion in click's."""
    ctx.obj = host
    ctx.meta["stack.context"] = context or ""
    ctx.meta["stack.credential"] = token_file
