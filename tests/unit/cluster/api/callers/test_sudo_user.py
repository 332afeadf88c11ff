"""The user behind a process is read from the environment of a real one."""

import subprocess

import pytest

from cluster.api.callers.sudo_user import invoking_uid


@pytest.mark.parametrize(
    ("variables", "uid", "expected"),
    [
        ({"SUDO_UID": "1000"}, 0, 1000),
        ({"SUDO_UID": "1000"}, 1001, 1001),
        ({"SUDO_UID": "alice"}, 0, 0),
        ({"NO_SUDO_UID": "1000", "TERM": "SUDO_UID=1000"}, 0, 0),
    ],
)
def test_only_root_is_believed(variables: dict[str, str], uid: int, expected: int) -> None:
    pipe = subprocess.PIPE
    with subprocess.Popen(["/bin/cat"], stdin=pipe, stdout=pipe, env=variables, bufsize=0) as cat:
        assert cat.stdin is not None
        assert cat.stdout is not None
        cat.stdin.write(b"x")
        cat.stdout.read(1)  # it has started, so the kernel shows its environment
        assert invoking_uid(cat.pid, uid) == expected
    assert invoking_uid(cat.pid, uid) == uid
