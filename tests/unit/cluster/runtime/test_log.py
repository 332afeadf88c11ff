"""The lines of the daemons' log, which people's filters rely on."""

import os
import re
import sys

import pytest

from cluster.runtime.log import LEVELS, log, logfmt_line, terminal_line
from tests.support.captured_logs import captured_logs

FIELDS = {
    "role": "manager",
    "node": "ab c",
    "n": 3,
    "none": None,
    "yes": True,
    "no": False,
    "e": 'a="x\\y"\n',
    "t": ("a", 1),
    "back": "a\\b",
    "nl": "a\nb",
    "empty": "",
    "apos": "it's",
}


def test_a_pipe_gets_logfmt() -> None:
    assert logfmt_line("T", "info", "node registered", FIELDS) == (
        'timestamp=T level=info event="node registered" role=manager node="ab c" n=3 none= yes'
        r""" no=false e="a=\"x\\y\"\n" t="('a', 1)" back=a\b nl=a\nb empty= apos=it's"""
    )


def test_a_terminal_gets_colors_and_sorted_fields() -> None:
    shown = terminal_line("T", "warning", "node registered", FIELDS).replace("\x1b", "^")
    assert shown == (
        "^[2mT^[0m [^[33m^[1mwarning  ^[0m] ^[1mnode registered               ^[0m"
        ' ^[36mapos^[0m=^[35m"it\'s"^[0m ^[36mback^[0m=^[35ma\\b^[0m'
        " ^[36me^[0m=^[35m'a=\"x\\\\y\"\\n'^[0m ^[36mempty^[0m=^[35m^[0m ^[36mn^[0m=^[35m3^[0m"
        " ^[36mnl^[0m=^[35m'a\\nb'^[0m ^[36mno^[0m=^[35mFalse^[0m ^[36mnode^[0m=^[35m'ab c'^[0m"
        " ^[36mnone^[0m=^[35mNone^[0m ^[36mrole^[0m=^[35mmanager^[0m"
        " ^[36mt^[0m=^[35m('a', 1)^[0m ^[36myes^[0m=^[35mTrue^[0m"
    )


def test_a_traceback_is_one_line_in_a_pipe_and_several_on_a_terminal() -> None:
    fields = {"task": "1", "exception": "Traceback:\n  ValueError: no way"}
    assert logfmt_line("T", "error", "broke", fields) == (
        'timestamp=T level=error event=broke task=1 exception="Traceback:\\n  ValueError: no way"'
    )
    assert terminal_line("T", "error", "broke", fields).endswith(
        "1\x1b[0m\nTraceback:\n  ValueError: no way"
    )


def test_exceptions_are_logged_with_their_traceback(capsys: pytest.CaptureFixture[str]) -> None:
    try:
        raise ValueError("no way")
    except ValueError as error:
        log.exception("handled now")
        caught = error
    log.error("handled before", exc_info=caught)
    log.error("none", exc_info=None)
    first, second, third = capsys.readouterr().err.splitlines()
    for line, event in ((first, "handled now"), (second, "handled before")):
        assert f'event="{event}" exception="Traceback (most recent call last):\\n' in line
        assert line.endswith('\\nValueError: no way"')
    assert third.endswith("level=error event=none")


@pytest.mark.parametrize("level", LEVELS)
def test_events_below_the_level_are_dropped(level: str) -> None:
    with captured_logs() as events:
        log.setLevel(level.upper())
        for name in LEVELS:
            getattr(log, name)("happened")
    assert tuple(event["level"] for event in events) == LEVELS[LEVELS.index(level) :]


def test_an_event_is_one_line_on_standard_error(capsys: pytest.CaptureFixture[str]) -> None:
    """A record of `logging` has members with the names of these fields."""
    log.info("100% done", name="web", args="%s", process=7, message="hello")
    output = capsys.readouterr()
    timestamp, rest = output.err.split(" ", 1)
    assert re.fullmatch(r"timestamp=\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{6})?Z", timestamp)
    assert rest == 'level=info event="100% done" name=web args=%s process=7 message=hello\n'
    assert output.out == ""


def test_a_terminal_is_recognized(monkeypatch: pytest.MonkeyPatch) -> None:
    screen, terminal = os.openpty()
    with os.fdopen(screen, "rb", buffering=0) as shown, os.fdopen(terminal, "w") as stream:
        monkeypatch.setattr(sys, "stderr", stream)
        log.warning("away")
        assert b"[\x1b[33m\x1b[1mwarning" in shown.read(1000)


def test_events_can_be_captured() -> None:
    with captured_logs() as output:
        log.warning("away", node="n1")
    assert output == [{"event": "away", "level": "warning", "node": "n1"}]


def test_control_characters_in_a_field_are_escaped() -> None:
    fields = {"name": "a\x1b[2J\r\x9bé"}
    assert logfmt_line("T", "info", "e", fields).endswith(r"name=a\x1b[2J\r\x9bé")
    assert r"'a\x1b[2J\r\x9bé'" in terminal_line("T", "info", "e", fields)
