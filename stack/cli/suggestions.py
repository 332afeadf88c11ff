"""Suggests what to use instead of a command or an option that ``stack`` does not have.

`stack.cli.compose_advice` has the advice for those of Docker Compose, such as ``kill``.
"""

from collections.abc import Sequence
from typing import Final
lazy from difflib import get_close_matches

import click

from stack.cli.compose_advice import REFUSED_COMMANDS, advice_for_option
from stack.cli.former_names import renaming_of
from stack.engine_api.wording import as_sentence

_MIN_SIMILARITY: Final = 0.7
"""A name that is less similar than this is taken for another word, and not for a typing error."""

INSTEAD = {
    **REFUSED_COMMANDS,
    "update": "'stack deploy' updates a stack, 'stack service update' a service",
    **dict.fromkeys(("remove", "delete", "destroy"), "'stack rm STACK' removes a stack"),
    **dict.fromkeys(("tunnel", "forward"), "'stack port-forward SERVICE PORT' forwards a port"),
    **dict.fromkeys(("shell", "ssh"), "'stack exec SERVICE sh' opens a shell in a task"),
    "compose": "leave it out: 'stack up -d' is 'docker compose up -d'",
    "inspect": "'stack service inspect', 'stack node inspect' and others show single objects",
    **dict.fromkeys(("list", "stacks"), "'stack ls' lists stacks"),
    "tasks": "'stack ps STACK' lists the tasks of a stack",
    **dict.fromkeys(("validate", "convert"), "'stack config' validates and prints a project"),
    "login": "'docker login' stores a login, 'stack deploy --with-registry-auth' uses it",
    "context": "'docker context' manages contexts, and 'stack' follows them",
    "swarm": "'stack cluster' manages the cluster",
    "init": "'stack cluster init' creates a cluster",
    "join": "'stack cluster join' adds this node to a cluster",
    "leave": "'stack cluster leave' removes this node from its cluster",
    "doctor": "'stack cluster doctor' diagnoses problems",
    "restore": "'stack backup restore VOLUME' restores a volume, 'stack backup cluster restore' "
    "the cluster",
    "snapshot": "'stack backup run VOLUME' backs up a volume, 'stack backup offsite snapshots' "
    "lists off-site snapshots",
    "ingress": "'stack proxy' manages the reverse proxy, 'stack services' lists published ports",
    "cron": "a cron job is a service with 'x-stack: {schedule: ...}': 'stack service runs SERVICE' "
    "lists its runs, 'stack service run SERVICE' starts one",
}
"""The advice for commands that people know from Docker, Compose and other tools."""


_OF_SERVICES = ("pause", "unpause", "kill", "stats", "events")
IN_GROUPS = {
    **{("service", name): INSTEAD[name] for name in _OF_SERVICES},
    **{("service", one): f"use 'stack {one} SERVICE'" for one in ("restart", "start", "stop")},
    ("service", "exec"): "'stack exec SERVICE COMMAND' runs a command in a task",
    ("service", "status"): "'stack service ps SERVICE' lists the tasks of a service",
    ("volume", "create"): "a deployment creates volumes, 'stack volume load' one with data",
    ("volume", "backup"): "'stack backup run VOLUME' backs it up to other nodes, "
    "'stack volume save VOLUME -o FILE' to a file",
    ("node", "join"): "'stack node add USER@HOST' adds a node",
    ("node", "leave"): INSTEAD["leave"],
    ("cluster", "join-token"): "'stack cluster token worker' prints the command that adds a node",
    ("cluster", "status"): "'stack node ls' lists the nodes, 'stack cluster doctor' problems",
}
"""The same for commands of groups, where the most similar name does something else."""

_DESTRUCTIVE_WORDS: Final = frozenset(
    (
        "prune",
        "remove",
        "rm",
        "rmi",
        "force",
        "yes",
        "overwrite",
        "renew",
        "volumes",
        "depose",
        "convert",
        "take",
        "use",
    )
)
"""An option with one of these words in its name may lose something, so it is never a guess."""


def suggest(name: str, commands: Sequence[str]) -> str:
    """Return a sentence about what to use instead of an unknown command; "" if none is similar."""
    if name not in INSTEAD:
        similar = get_close_matches(
            name.lower(), [*commands, *INSTEAD], n=1, cutoff=_MIN_SIMILARITY
        )
        if not similar:
            return ""
        if similar[0] in commands:
            return f"Did you mean '{similar[0]}'?"
        name = similar[0]
    return as_sentence(INSTEAD[name])


def explain_option(error: click.NoSuchOption) -> str:
    """Return the message for an unknown option, with advice or with harmless similar options."""
    path = error.ctx.command_path if error.ctx else ""
    _, _, command = path.partition(" ")
    if renaming := renaming_of([*command.split(), error.option_name]):
        return renaming
    message = f"No such option {error.option_name!r}."
    if advice := advice_for_option(command, error.option_name):
        return f"{message} {as_sentence(advice)}"
    similar = [
        repr(option)
        for option in error.possibilities or ()
        if _DESTRUCTIVE_WORDS.isdisjoint(option.split("-"))
    ]
    return f"{message} Did you mean {' or '.join(similar)}?" if similar else message
