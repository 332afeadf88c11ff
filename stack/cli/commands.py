"""Lists the commands of ``stack``, with their summaries and other spellings.

The module of a command is imported when the command runs.
"""

from typing import NamedTuple

import click

from stack.cli.lazy_commands import command_at

HELP = "Deploy Compose files on several servers, and manage their cluster."

EPILOG = """\b
To begin:
  stack node add root@h1 root@h2 root@h3   set up a cluster over SSH
  stack deploy -c compose.yaml shop        run the file as the stack 'shop'
  stack status shop                        see whether it is running
  stack cluster doctor                     look for problems
  stack COMMAND --help                     read about a command

\b
Exit codes:
  0  success
  1  the cluster refused, cannot be reached, or does not run the stack
  2  wrong usage or an invalid compose file
"""


class Entry(NamedTuple):
    """A command in the table."""

    location: str  # for `command_at`
    summary: str


SECTIONS = {
    "Commands": {
        "deploy": Entry(
            "cli.deployments.deploy:deploy", "Deploy or update a stack from a compose file."
        ),
        "diff": Entry("cli.deployments.diff:diff", "Show what a deployment would change."),
        "status": Entry("cli.stacks.status:status", "Show the status of a stack's services."),
        "ls": Entry("cli.stacks.ls:ls", "List stacks."),
        "ps": Entry("cli.stacks.ls:ps", "List the tasks (containers) of a stack."),
        "logs": Entry(
            "cli.containers.logs:stack_logs", "Show the logs of a stack, service or task."
        ),
        "exec": Entry(
            "cli.containers.exec:exec_", "Run a command in a running container, on any node."
        ),
        "top": Entry("features.usage.commands:top", "Show CPU, memory and network usage."),
        "rollback": Entry(
            "cli.stacks.history:rollback", "Roll back a stack to an earlier revision."
        ),
        "backup": Entry(
            "features.backups.commands:backup", "Back up and restore volumes and the cluster."
        ),
        "cluster": Entry(
            "cli.nodes.cluster:cluster",
            "Check ('cluster doctor'), upgrade and configure the cluster.",
        ),
        "node": Entry("cli.nodes.node:node", "Add, list, reboot and remove servers."),
        "dashboard": Entry("cli.access.ui:ui", "Open the dashboard in a browser."),
    },
    "More commands for stacks": {
        "migrate": Entry("cli.migrate:migrate", "Take over a project that Docker Compose runs."),
        "build": Entry("cli.builds.build:build", "Build the images of a compose project."),
        "history": Entry("cli.stacks.history:history", "List the revisions of a stack."),
        "wait": Entry("cli.stacks.history:wait", "Wait until all services of a stack are running."),
        "run": Entry("features.run.commands:run", "Run a command in a new container of a service."),
        "cp": Entry("cli.containers.cp:cp", "Copy files from and to a container, on any node."),
        "attach": Entry("cli.containers.exec:attach", "Connect to the main process of a task."),
        "port-forward": Entry(
            "cli.containers.port_forward:port_forward", "Forward a local port to a service."
        ),
        "rm": Entry("cli.stacks.remove:rm", "Remove stacks."),
        "unlock": Entry("cli.stacks.status:unlock", "Release the deployment lock of a stack."),
    },
    "As in Docker Compose": {
        "up": Entry(
            "cli.deployments.up:up", "Deploy the project in this directory, or some services."
        ),
        "down": Entry("cli.stacks.remove:down", "Remove the project's stack."),
        "stop": Entry("cli.stacks.lifecycle:stop", "Stop services."),
        "start": Entry("cli.stacks.lifecycle:start", "Start stopped services."),
        "restart": Entry("cli.stacks.lifecycle:restart", "Restart services in a rolling update."),
        "pull": Entry("cli.deployments.pull:pull", "Look up the project's newest images."),
    },
    "Compose files": {
        "config": Entry("cli.projects.config:config", "Validate a compose project and print it."),
        "check": Entry(
            "cli.projects.check:check", "Check a compose project for problems on several nodes."
        ),
        "import": Entry(
            "cli.stacks.import_stack:import_stack", "Write compose files for a running stack."
        ),
    },
    "Cluster": {
        "proxy": Entry("features.proxy.commands:proxy", "Manage the built-in HTTPS reverse proxy."),
        "volume": Entry("features.volumes.commands:volume", "List, move, save and remove volumes."),
        "secret": Entry("cli.objects.secrets_and_configs:secret", "Manage secrets."),
        "configs": Entry(
            "cli.objects.secrets_and_configs:configs",
            "Manage configs, the files that services mount.",
        ),
        "image": Entry(
            "features.registry.commands:image", "Manage images in the built-in registry."
        ),
        "service": Entry(
            "cli.objects.service:service", "Scale and change single services, and run cron jobs."
        ),
        "network": Entry("cli.objects.network:network", "Manage networks."),
    },
    "Access and alerts": {
        "team": Entry("cli.access.team:team", "Give colleagues access, and take it away."),
        "token": Entry("cli.access.token:token", "Manage deploy tokens for pipelines."),
        "audit": Entry("cli.access.audit:audit", "Show the audit log of the cluster."),
        "alert": Entry("features.alerts.commands:alert", "Get a message when something breaks."),
    },
    "Tools": {
        "completion": Entry("cli.system:completion", "Print a shell completion script."),
        "version": Entry("cli.system:version", "Show the versions of client, daemon and engine."),
    },
}
"""The commands as ``stack --help`` groups them, by the titles of the sections.

The first section has the commands of a normal week. Programs that read the help look for its title,
and take the first word of each row as a command.
"""

UNLISTED = {
    "services": "cli.stacks.ls:services",  # Docker's command for what `status` shows
    "system": "cli.system:system",  # only `stack` itself runs these, on other hosts
}
"""The locations of commands that work, but that the help does not list."""

SECOND_SPELLINGS = {
    "secrets": "secret",
    "scale": "service scale",
    **{f"config {name}": f"configs {name}" for name in ("ls", "create", "inspect", "rm")},
}
"""Commands of Docker and Compose that the help does not list, and what they run."""

_COMMANDS_WITH_DETACH = ("deploy", "rollback")
_FALSE = ("0", "f", "false")
_DETACH_FLAGS = {
    **dict.fromkeys(("1", "t", "true"), "--detach"),
    **dict.fromkeys(_FALSE, "--no-detach"),
}
"""The flag for each ``--detach=VALUE`` that Docker's client accepts. click rejects other values."""


def import_command(name: str) -> click.Command | None:
    """Import a command; None if there is none."""
    for rows in SECTIONS.values():
        if name in rows:
            return command_at(rows[name].location)
    return command_at(UNLISTED[name]) if name in UNLISTED else None


def without_alias(words: list[str]) -> list[str]:
    """Replace the spellings of Docker and Compose, such as ``config ls`` or ``--detach=true``."""
    if words[0] in _COMMANDS_WITH_DETACH:
        return [_without_value(word) for word in words]
    if words[0] == "up":
        return [word for word in words if not _declines_menu(word)]
    for alias, command in SECOND_SPELLINGS.items():
        start = alias.split()
        if words[: len(start)] == start:
            return [*command.split(), *words[len(start) :]]
    return words


def _declines_menu(word: str) -> bool:
    """Whether a word is Compose's ``--menu=false``, which asks for what ``stack up`` does."""
    name, _, value = word.partition("=")
    return name == "--menu" and value.lower() in _FALSE


def _without_value(word: str) -> str:
    name, _, value = word.partition("=")
    return _DETACH_FLAGS.get(value.lower(), word) if name in ("--detach", "-d") else word
