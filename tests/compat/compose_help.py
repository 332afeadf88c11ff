"""Reads the names of Docker Compose's commands and options from its help, and records them.

`compose_help.json` has the names for each recorded release. To add or renew a release:

    micromamba create -y -p /tmp/compose -c conda-forge docker-compose=VERSION
    python -m tests.compat.compose_help /tmp/compose/bin/docker-compose VERSION conda-forge

This module matches text of Docker Compose.
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

RECORDING = Path(__file__).with_suffix(".json")

_OPTION = re.compile(r"^  (?:(-\w), |    )(--[\w-]+)( \w+(?=  |$))?", re.MULTILINE)
"""A single word after the name is the type of a value. Several words are a slip in the help."""

_COMMAND = re.compile(r"^  ([a-z][\w-]*) ", re.MULTILINE)


class Option(NamedTuple):
    """An option of a command; the command "" is Compose itself."""

    command: str
    name: str
    short: str
    takes_value: bool

    @property
    def names(self) -> list[str]:
        return [self.short, self.name] if self.short else [self.name]

    def __str__(self) -> str:
        return f"{self.command} {self.name}".strip()


def walk(program: Path, command: str = "") -> dict[str, list[str]]:
    """Return the options, such as "-f --file VALUE", of a command and of all below it."""
    text = subprocess.run(
        [program, *command.split(), "--help"], capture_output=True, text=True, check=True
    ).stdout
    options = []
    for short, name, value in _OPTION.findall(text):
        options.append(" ".join(filter(None, (short, name, "VALUE" if value else ""))))
    found = {command: options}
    _, _, listed = text.partition("Commands:\n")
    for name in _COMMAND.findall(listed):
        found |= walk(program, f"{command} {name}".strip())
    return found


def options_of(commands: dict[str, list[str]]) -> set[Option]:
    """Return the options in a result of `walk`."""
    found = set()
    for command, lines in commands.items():
        for line in lines:
            *shorts, name = line.removesuffix(" VALUE").split()
            found.add(Option(command, name, "".join(shorts), line.endswith(" VALUE")))
    return found


def recorded() -> dict[str, dict[str, list[str]]]:
    """Return the result of `walk` for each recorded release."""
    return {version: one["commands"] for version, one in json.loads(RECORDING.read_text()).items()}


def _record(program: str, version: str, source: str) -> None:
    releases = json.loads(RECORDING.read_text()) if RECORDING.exists() else {}
    releases[version] = {"source": source, "commands": walk(Path(program))}
    RECORDING.write_text(json.dumps(releases, indent=1) + "\n")


if __name__ == "__main__":
    _record(*sys.argv[1:])
