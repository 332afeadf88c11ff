"""Imports a command when it is looked up, so that no command pays for the imports of another."""

import importlib
from collections import UserDict
from typing import Any

import click


class LazyCommands(UserDict[str, Any]):
    """The commands of a group by their names; a value may be a location for `command_at`."""

    def __getitem__(self, name: str) -> click.Command:
        found: click.Command | str = super().__getitem__(name)
        return command_at(found) if isinstance(found, str) else found


def command_at(location: str) -> click.Command:
    """Import the command at "MODULE:ATTRIBUTE", with the module relative to the package `stack`."""
    module, _, attribute = location.partition(":")
    command: click.Command = vars(importlib.import_module(f"stack.{module}"))[attribute]
    return command
