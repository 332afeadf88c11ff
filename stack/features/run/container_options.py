"""Declares the options of ``stack run`` that change the container, and applies them to its spec."""

import os
import shlex
from collections.abc import Sequence

import click
import msgspec

from stack.compose.env_file import decode_env_text, read_env_text
from stack.console.command_context import pairs, print_warnings
from stack.console.files import read_bytes
from stack.console.option_groups import option_group, repeated_option, text_option
from stack.console.process_options import Process
from stack.engine.payloads import Json
from stack.engine_api.well_known import NO_ENTRYPOINT
from stack.errors import UsageError
from stack.features.run.ports import parse_ports, replace_ports
from stack.translate.braces import as_text
from stack.translate.security import effective


class ContainerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The values of the options, checked and with the files read."""

    entrypoint: list[str] | None
    labels: dict[str, str]
    variables: list[str]  # of --env-from-file, each NAME=VALUE
    cap_add: Sequence[str]
    cap_drop: Sequence[str]
    name: str
    service_ports: bool
    published: list[Json]

    @property
    def has_ports(self) -> bool:
        """Whether the container is to publish ports."""
        return self.service_ports or bool(self.published)

    def apply(self, spec: Json, command: tuple[str, ...], process: Process) -> None:
        """Change the service's spec as the command line asks."""
        container = spec["TaskTemplate"]["ContainerSpec"]
        if self.entrypoint is not None:
            container.update(Command=self.entrypoint or list(NO_ENTRYPOINT), Args=[])
        # The managers fill in Go templates, but a value from the command line is meant literally.
        escaped = map(as_text, (*self.variables, *process.variables))
        variables = [*container.get("Env", ()), *escaped]
        by_name = {variable.partition("=")[0]: variable for variable in variables}
        given = {
            "Args": command,
            "User": process.user,
            "Dir": process.workdir,
            "Env": list(by_name.values()),
        }
        container.update({name: value for name, value in given.items() if value})
        container.update(TTY=process.has_terminal, OpenStdin=not process.detach)
        container.setdefault("Labels", {}).update(self.labels)
        if self.cap_add or self.cap_drop:
            self._change_capabilities(container)
        if self.published:
            replace_ports(spec, self.published)

    def _change_capabilities(self, container: Json) -> None:
        """Add and drop capabilities; the command line wins over the service."""
        dropped_now, _ = effective(self.cap_drop, ())
        kept = [one for one in container.get("CapabilityAdd") or () if one not in dropped_now]
        dropped = (*(container.get("CapabilityDrop") or ()), *self.cap_drop)
        add, drop = effective((*kept, *self.cap_add), dropped)
        container.update(CapabilityAdd=add, CapabilityDrop=drop)


def _read(
    *,
    entrypoint: list[str] | None,
    label: Sequence[str],
    env_from_file: Sequence[str],
    cap_add: Sequence[str],
    cap_drop: Sequence[str],
    name: str,
    service_ports: bool,
    publish: Sequence[str],
) -> ContainerOptions:
    if service_ports and publish:
        raise UsageError("--service-ports and --publish exclude each other: leave out one")
    variables: dict[str, str] = {}
    for file in env_from_file:
        text = decode_env_text(read_bytes(file))
        variables |= read_env_text(text, file, os.environ, warn=lambda one: print_warnings([one]))
    return ContainerOptions(
        entrypoint=entrypoint,
        labels=pairs("--label", label),
        variables=[f"{variable}={value}" for variable, value in variables.items()],
        cap_add=cap_add,
        cap_drop=cap_drop,
        name=name,
        service_ports=service_ports,
        published=parse_ports(publish),
    )


container_options = option_group(
    "options",
    _read,
    click.option(
        "--entrypoint", type=shlex.split, metavar="COMMAND", help="Replace the entrypoint."
    ),
    repeated_option("-l, --label KEY=VALUE", "Label the container. Repeatable."),
    repeated_option("--env-from-file FILE", "Set the variables in this file. Repeatable."),
    repeated_option("--cap-add NAME", "Add a Linux capability. Repeatable."),
    repeated_option("--cap-drop NAME", "Drop a Linux capability. Repeatable."),
    text_option("--name NAME", "Name the task and its container."),
    click.option(
        "-P",
        "--service-ports",
        is_flag=True,
        help="Publish the service's ports; it must be stopped or not deployed.",
    ),
    repeated_option(
        "-p, --publish [[IP:]PORT:]TARGET", "Publish a port on the container's node. Repeatable."
    ),
)
