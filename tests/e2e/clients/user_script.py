"""Runs the installed `stack` as a script does: without a terminal, and with nobody to answer it."""

import json
import os
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tools.lab.cluster import LIMIT_S, MANAGER, Cluster
from tools.lab.host import ROOT
from tools.lab.shell import argv_in_shell, shell_environment

_SETTINGS = ("STACK_", "COMPOSE_", "XDG_", "NO_COLOR")
"""Variables that begin like this would bring the tester's own settings into a script."""


@dataclass(frozen=True)
class Output:
    """The exit code of a command, its standard output, and its standard error."""

    code: int
    data: bytes
    errors: str

    @property
    def lines(self) -> list[str]:
        return self.data.decode().splitlines()

    @property
    def is_only_error(self) -> bool:
        return bool(self.errors) and not self.data

    def rows(self, texts: str = "", **others: type) -> list[dict[str, Any]]:
        """Return a JSON list whose objects have the members `texts`, and `others` of their types."""
        rows = json.loads(self.data)
        assert isinstance(rows, list)
        assert rows
        wanted = dict.fromkeys(texts.split(), str) | others
        for row in rows:
            assert {name: type(row.get(name)) for name in wanted} == wanted
        return rows


class Script:
    """Runs commands in the lab's shell, in the project directory `shop` of an empty home."""

    def __init__(self, cluster: Cluster, home: Path) -> None:
        self.cluster = cluster
        self.home = home
        self.directory = home / "shop"
        self.directory.mkdir()
        self.limit_s = LIMIT_S
        inherited = shell_environment(cluster.lab.host(MANAGER)).items()
        self.variables = {name: text for name, text in inherited if not name.startswith(_SETTINGS)}
        self.variables["HOME"] = str(home)

    def __call__(
        self, line: str, code: int | None = 0, stdin: bytes | None = None, /, **variables: str
    ) -> Output:
        """Run a command that must end with `code`, and print no traceback and no escape code.

        Without `stdin`, its input is a pipe that stays open, so a prompt runs into the time limit.
        """
        command = argv_in_shell(self.cluster.lab, str(ROOT / ".venv/bin/stack"), *shlex.split(line))
        silent, kept_open = os.pipe()
        try:
            done = subprocess.run(
                command,
                stdin=silent if stdin is None else None,
                input=stdin,
                capture_output=True,
                cwd=self.directory,
                env=self.variables | variables,
                start_new_session=True,  # so that /dev/tty is not the tester's terminal
                timeout=self.limit_s,
                check=False,
            )
        finally:
            os.close(silent)
            os.close(kept_open)
        output = Output(done.returncode, done.stdout, done.stderr.decode())
        assert code in (None, output.code), f"stack {line}: {output}"
        is_binary = b"\0" in done.stdout
        text = done.stderr if is_binary else done.stdout + done.stderr
        assert b"Traceback" not in text, f"stack {line}: {output}"
        assert b"\x1b" not in text, f"stack {line}: {output}"
        return output
