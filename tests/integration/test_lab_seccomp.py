"""The short seccomp profile reaches containers, and refuses what would give them capabilities."""

import pytest

from tools.lab import seccomp
from tools.lab.lab import Lab

PROGRAM = """
import ctypes, os, threading
ctypes.CDLL(None, use_errno=True).unshare(0x10000000)  # CLONE_NEWUSER
print(os.strerror(ctypes.get_errno()))
threading.Thread(target=print, args=("a thread runs",)).start()
"""


def test_a_container_starts_threads_but_gets_no_user_namespace(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(seccomp.VARIABLE, "1")
    with Lab("seccomp-test") as lab:
        lab.up(1)
        assert "seccomp.json" in str(lab.engine(1, "GET", "/info")["SecurityOptions"])
        run = ("docker", "run", "--rm", "--network", "none", "stackyard/test:1")
        said = lab.enter(1, *run, "python3", "-c", PROGRAM).stdout
    assert "a thread runs" in said
    assert "Operation not permitted" in said
