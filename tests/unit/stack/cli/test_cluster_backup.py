"""The output file of ``stack backup cluster create``."""

import os
import stat
from pathlib import Path

from tests.unit.stack.cli.command_line import Cli


def test_a_named_pipe_is_not_replaced(cli: Cli) -> None:
    os.mkfifo("pipe")  # as /dev/null, which a test had better leave alone
    Path("link").symlink_to("pipe")
    for name in ("pipe", "link"):
        cli("backup", "cluster", "create", "--force", name, code=2)
        assert f"{name}: not a regular file" in cli.err
    assert stat.S_ISFIFO(Path("pipe").stat().st_mode)
    assert cli.engine.requests == []
