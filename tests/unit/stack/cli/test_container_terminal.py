"""Detach keys and exit codes of commands in containers."""

import pytest

from stack.console.container_terminal import DetachKeys, exit_code
from stack.errors import UsageError


def test_input_is_passed_on_until_the_complete_key_sequence() -> None:
    keys = DetachKeys("ctrl-p,ctrl-q")
    assert keys.passed(b"ls\x10") == b"ls"
    assert keys.passed(b"x") == b"\x10x"
    assert keys.passed(b"\x10\x10") == b"\x10"
    assert keys.passed(b"\x11") is None


def test_the_detach_keys_can_be_chosen() -> None:
    assert DetachKeys("a").passed(b"xa") is None
    assert DetachKeys("ctrl-@,b").passed(b"\0b") is None
    with pytest.raises(UsageError, match="'ctrl-1' is not a key"):
        DetachKeys("ctrl-1")


def test_the_exit_code_is_awaited_after_the_end_of_the_output() -> None:
    states = iter([{"Running": True, "ExitCode": None}, {"Running": False, "ExitCode": 3}])
    assert exit_code(lambda: next(states)) == 3
