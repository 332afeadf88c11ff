"""The real Docker Compose has no command or option that the account does not know."""

import pytest

from tests.compat.compose_account import COMMANDS, OPTIONS
from tests.compat.compose_help import Option, options_of, walk
from tools.lab.programs import tool

pytestmark = pytest.mark.integration


def test_the_help_of_compose_is_recorded() -> None:
    commands = walk(tool("compose") / "cli-plugins/docker-compose")
    options = options_of(commands)
    assert Option("stop", "--timeout", "-t", takes_value=True) in options
    assert Option("up", "--build", "", takes_value=False) in options
    unknown = (commands.keys() - COMMANDS) | options.difference(OPTIONS)
    assert not unknown, "record this release as tests/compat/compose_help.py describes"
