"""Types commands of `stack` in a project's directory, in the network of the manager's host."""

import contextlib
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.terminal_session import TerminalSession
from tools.lab.cluster import COMMAND_LIMIT_S, MANAGER, Cluster
from tools.lab.host import NETNS, ROOT, environment
from tools.lab.warm_commands import WarmCommands

_PROGRAM = str(ROOT / ".venv/bin/stack")


class ProjectShell:
    """The project `shop`; `err` is what the last command has printed to standard error."""

    def __init__(self, cluster: Cluster, forks: WarmCommands, directory: Path) -> None:
        host = cluster.lab.host(MANAGER)
        self.directory = directory
        self.err = ""
        self._forks = forks
        self._launcher = _into_lab(cluster)
        self._variables = {
            "DOCKER_HOST": f"unix://{host.stackd_socket}",
            "DOCKER_CONFIG": cluster.docker_config,
            "STACK_BUILD_HOST": f"unix://{host.engine_socket}",
        }

    def write(self, text: str) -> None:
        (self.directory / "compose.yml").write_text(f"name: shop\n{text}")

    def __call__(self, words: str, *, code: int | None = 0, **variables: str) -> str:
        """Run a command, check its exit code unless that is None, and return its standard output."""
        command = [_PROGRAM, *shlex.split(words)]
        variables = self._variables | variables
        done = self._forks.run(command, COMMAND_LIMIT_S, self.directory, variables)
        self.err = done.stderr
        assert code in (None, done.returncode), f"{words}\n{done.stdout}\n{done.stderr}"
        return done.stdout

    def in_terminal(self, words: str, **variables: str) -> TerminalSession:
        """Start the installed program in a terminal of its own, where Ctrl-C sends a signal."""
        here = ("env", "-C", str(self.directory), "--default-signal=INT")
        # The leader of a session gets the first terminal that it opens as its controlling one.
        controlled = ("sh", "-c", 'exec "$@" <>"$(tty)"', "sh")
        command = [*self._launcher, *here, *controlled, _PROGRAM, *shlex.split(words)]
        return TerminalSession(command, env=environment() | self._variables | variables)


@pytest.fixture(scope="module")
def forks(hosts: Cluster) -> Iterator[WarmCommands]:
    with contextlib.closing(WarmCommands(_into_lab(hosts))) as commands:
        yield commands


@pytest.fixture
def stack(cluster: Cluster, forks: WarmCommands, tmp_path: Path) -> ProjectShell:
    return ProjectShell(cluster, forks, tmp_path)


def _into_lab(cluster: Cluster) -> list[str]:
    return ["nsenter", f"--net={NETNS / cluster.lab.host(MANAGER).label}"]
