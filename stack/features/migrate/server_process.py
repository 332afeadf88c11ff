"""Starts ``stack system migrate`` on the server, and shows its output on the user's machine.

The process does not depend on the SSH connection. So a laptop that is closed in the middle of the
switch leaves no site down, and the next run only has to wait for the process.
"""

import base64
from collections.abc import Sequence
from typing import Final

from stack.console.terminal import say
from stack.errors import RolledBack, StackError, UsageError
from stack.features.migrate.record import RUNS, lock_of
from stack.hosts.host import Host, HostError

TO_COMPOSE: Final = "to-compose"
"""The action that returns stacks to Compose."""

_LONGEST_RUN_S: Final = 24 * 3600
"""A run may have to move large volumes."""

_ERRORS: Final = {one.exit_code: one for one in (UsageError, RolledBack)}
_ERROR: Final = "error: "
_REMARKS: Final = ("warning: ", "note: ")

_START: Final = """
mkdir -p -m 700 "$1"; run=$(mktemp -d "$1/run.XXXXXX"); shift
: >"$run/log"
DOCKER_HOST=unix:///run/stackyard/stackd.sock setsid sh -c '
    stack system migrate "$@"; echo $? >"$0/ended"; mv "$0/ended" "$0/code"
' "$run" "$@" </dev/null >>"$run/log" 2>&1 &
echo "$run $!"
"""

# Waits a while for news. Prints the exit code or "running", and then the output from byte $3 on.
_FOLLOW: Final = """
for _ in $(seq 50); do
    [ ! -e "$1/code" ] && [ -e "/proc/$2" ] && [ "$(stat -c %s "$1/log")" -le "$3" ] || break
    sleep 0.2
done
if [ ! -e "$1/code" ] && [ -e "/proc/$2" ]; then
    echo running
else
    cat "$1/code" 2>/dev/null || echo 1
fi
tail -c "+$(($3 + 1))" "$1/log" | base64
"""


class ConnectionLost(StackError):
    """The process on the server cannot be followed, and may still be running."""


def wait_for_earlier_run(host: Host, project: str) -> None:
    """Wait until no process on the server works on a project."""
    lock = str(lock_of(project))
    if host.run('[ ! -e "$1" ] || flock -n "$1" true || echo busy', lock):
        say(f"Waiting for an earlier run, which still goes on on {host.name}")
        host.run('flock "$1" true', lock, timeout_s=_LONGEST_RUN_S)


def run_on_server(host: Host, action: list[str], group: Sequence[str], shown: set[str]) -> None:
    """Run ``stack system migrate`` until it ends; warnings in `shown` are not repeated.

    Raises:
        StackError: it has failed, with this message and exit code.
        ConnectionLost: its end is not known.
    """
    directory, process_id = host.run(_START, str(RUNS), *action, *group).split()
    output = _Output(shown)
    state = "running"
    while state == "running":
        try:
            news = host.run(_FOLLOW, directory, process_id, str(output.size_bytes))
        except HostError as error:
            raise ConnectionLost(
                f"{host.name}: {error}; the work goes on there: run the command again"
            ) from None
        state, _, encoded = news.partition("\n")
        output.add(base64.b64decode(encoded))
    host.run('rm -r "$1"', directory)
    if code := int(state):
        killed = f"the process on {host.name} has ended early: run the command again"
        raise _ERRORS.get(code, StackError)("\n".join(output.error) or killed)


class _Output:
    """Prints the lines of the process, and collects those of its error."""

    def __init__(self, shown: set[str]) -> None:
        self.size_bytes = 0
        self.error: list[str] = []
        self._shown = shown
        self._unfinished = b""

    def add(self, data: bytes) -> None:
        self.size_bytes += len(data)
        *lines, self._unfinished = (self._unfinished + data).split(b"\n")
        for line in lines:
            self._show(line.decode(errors="replace"))

    def _show(self, line: str) -> None:
        if self.error or line.startswith(_ERROR):
            self.error.append(line.removeprefix(_ERROR))
        elif not line.startswith(_REMARKS):
            say(line)
        elif line not in self._shown:
            self._shown.add(line)
            say(line, err=True)
