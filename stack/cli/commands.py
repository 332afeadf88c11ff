"""Lists the commands of ``stack``, with their summaries and other spellings.

The module of a command is imported when the command runs.
"""

from typing import NamedTuple

import click

from stack.cli.lazy_commands import command_at

HELP = """Deploy Compose files on several hosts, and manage the cluster that runs them.

\b
To begin:
  stack node add root@h1 root@h2 root@h3    set up a cluster over SSH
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


class Entry(NamedTuple):
    """A command in the table."""

    location: str  # for `command_at`
    summary: str


SECTIONS = {
    "Stacks": {
        "deploy": Entry("cli.deploy:deploy", "Deploy or update a stack from a compose file."),
        "migrate": Entry("cli.migrate:migrate", "Take over a project that Docker Compose runs."),
        "build": Entry("cli.build:build", "Build the images of a compose project."),
        "diff": Entry("cli.diff:diff", "Show what a deployment would change."),
        "status": Entry("cli.status:status", "Show the status of a stack's services."),
        "wait": Entry("cli.history:wait", "Wait until all services of a stack are running."),
        "ls": Entry("cli.ls:ls", "List stacks."),
        "ps": Entry("cli.ls:ps", "List the tasks of a stack."),
        "services": Entry("cli.ls:services", "List the services of a stack."),
        "top": Entry("features.usage.commands:top", "Show CPU, memory and network usage."),
        "logs": Entry("cli.logs:stack_logs", "Show the logs of a stack, service or task."),
        "run": Entry("features.run.commands:run", "Run a command in a new container of a service."),
        "exec": Entry("cli.exec:exec_", "Run a command in a task, on any node."),
        "cp": Entry("cli.cp:cp", "Copy files from and to a task, on any node."),
        "attach": Entry("cli.exec:attach", "Connect to the main process of a task."),
        "port-forward": Entry(
            "cli.port_forward:port_forward", "Forward a local port to a service."
        ),
        "history": Entry("cli.history:history", "List the revisions of a stack."),
        "rollback": Entry("cli.history:rollback", "Roll back a stack to an earlier revision."),
        "rm": Entry("cli.remove:rm", "Remove stacks."),
        "unlock": Entry("cli.status:unlock", "Release the deployment lock of a stack."),
    },
    "As in Docker Compose": {
        "up": Entry("cli.up:up", "Deploy the project in this directory, or some services."),
        "down": Entry("cli.remove:down", "Remove the project's stack."),
        "stop": Entry("cli.lifecycle:stop", "Stop services."),
        "start": Entry("cli.lifecycle:start", "Start stopped services."),
        "restart": Entry("cli.lifecycle:restart", "Restart services in a rolling update."),
        "pull": Entry("cli.pull:pull", "Look up the project's newest images."),
    },
    "Compose files": {
        "config": Entry("cli.config:config", "Validate a compose project and print it."),
        "check": Entry("cli.check:check", "Check a compose project for problems on several nodes."),
        "import": Entry(
            "cli.import_stack:import_stack", "Write compose files for a running stack."
        ),
    },
    "Cluster": {
        "cluster": Entry("cli.cluster:cluster", "Manage the cluster."),
        "node": Entry("cli.node:node", "Manage nodes."),
        "service": Entry("cli.service:service", "Manage services."),
        "network": Entry("cli.network:network", "Manage networks."),
        "proxy": Entry("features.proxy.commands:proxy", "Manage the built-in HTTPS reverse proxy."),
        "image": Entry(
            "features.registry.commands:image", "Manage images in the built-in registry."
        ),
        "volume": Entry("features.volumes.commands:volume", "Manage named volumes."),
        "backup": Entry(
            "features.backups.commands:backup",
            "Back up and restore volumes and the cluster.",
        ),
        "secret": Entry("cli.secrets_and_configs:secret", "Manage secrets."),
        "configs": Entry("cli.secrets_and_configs:configs", "Manage configs of services."),
        "team": Entry("cli.team:team", "Give colleagues access, and take it away."),
        "token": Entry("cli.token:token", "Manage deploy tokens."),
        "alert": Entry("features.alerts.commands:alert", "Get a message when something breaks."),
        "audit": Entry("cli.audit:audit", "Show the audit log of the cluster."),
        "dashboard": Entry("cli.ui:ui", "Open the dashboard in a browser."),
    },
    "Tools": {
        "completion": Entry("cli.system:completion", "Print a shell completion script."),
        "version": Entry("cli.system:version", "Show the versions of client, daemon and engine."),
        "system": Entry("cli.system:system", "Low-level commands for other tools."),
    },
}
"""The commands as ``stack --help`` groups them, by the titles of the sections."""

SECOND_SPELLINGS = {
    "ui": "dashboard",
    "entry": "proxy",
    "volume prove": "backup verify",
    "volume recover": "backup restore",
    "volume restore": "backup restore --offsite",
    "volume rate": "backup rate",
    "cluster elsewhere generations": "backup offsite snapshots",
    "cluster elsewhere save": "backup offsite run",
    "cluster elsewhere": "backup offsite",
    "cluster backup": "backup cluster create",
    "cluster restore": "backup cluster restore",
    "backup offsite rm": "backup offsite unset",
    "backup offsite forget": "backup offsite delete",
    "secrets": "secret",
    **{f"config {name}": f"configs {name}" for name in ("ls", "create", "inspect", "rm")},
}
"""Commands that the help does not list, and what they run. The rows apply one after the other."""

_COMMANDS_WITH_DETACH = ("deploy", "rollback")
_DETACH_FLAGS = {
    **dict.fromkeys(("1", "t", "true"), "--detach"),
    **dict.fromkeys(("0", "f", "false"), "--no-detach"),
}
"""The flag for each ``--detach=VALUE`` that Docker's client accepts. click rejects other values."""


def import_command(name: str) -> click.Command | None:
    """Import a command; None if there is none."""
    for rows in SECTIONS.values():
        if name in rows:
            return command_at(rows[name].location)
    return None


def without_alias(words: list[str]) -> list[str]:
    """Replace former names and other spellings, such as ``config ls`` or ``--detach=true``."""
    if words[0] in _COMMANDS_WITH_DETACH:
        return [_without_value(word) for word in words]
    for alias, command in SECOND_SPELLINGS.items():
        start = alias.split()
        if words[: len(start)] == start:
            words = [*command.split(), *words[len(start) :]]
    return words


def _without_value(word: str) -> str:
    name, _, value = word.partition("=")
    return _DETACH_FLAGS.get(value.lower(), word) if name in ("--detach", "-d") else word
