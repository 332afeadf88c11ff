"""The start and the end of both daemons."""

import resource
import subprocess
import sys

import pytest

from cluster.daemon.settings.command_line import errors_printed
from cluster.errors import FailedPrecondition


def test_each_fatal_error_is_printed_as_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    found = ExceptionGroup("in tasks", [FailedPrecondition("no socket"), OSError("no disk")])
    with pytest.raises(SystemExit) as ended, errors_printed("stack-netd"):
        raise ExceptionGroup("outer", [found])
    assert ended.value.code == 1
    assert capsys.readouterr().err == "stack-netd: no socket\nstack-netd: no disk\n"


@pytest.mark.parametrize("program", ["stackd_command import stackd", "netd_command import netd"])
def test_a_process_raises_its_limit_for_open_files(program: str) -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    few = 64
    assert few < most
    # with a directory for its state that cannot be made it ends right after its first steps
    script = f"""
import resource, sys
from cluster.daemon.{program} as program
resource.setrlimit(resource.RLIMIT_NOFILE, ({few}, {most}))
try:
    program(["--state-dir", "/dev/null/none"])
except SystemExit:
    print(*resource.getrlimit(resource.RLIMIT_NOFILE))
"""
    said = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=120, check=True
    )
    assert said.stdout.split() == [str(most), str(most)], said.stderr
