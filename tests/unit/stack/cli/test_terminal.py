"""Tables, colors and live views on a terminal, and plain text elsewhere."""

import io
import json
import os
import pty
import re
import subprocess
import sys
from collections.abc import Callable
from contextlib import redirect_stdout

import pytest

from stack.console.output.deploy_output import LiveView, Output
from stack.console.output.terminal_table import fitted, shortened, terminal_table
from stack.console.terminal import RED, harmless, paint, text_width
from stack.deploy.events import EndEvent, FailureEvent, ServiceEvent
from tests.unit.stack.cli.audit_entries import entry
from tests.unit.stack.cli.command_line import Cli

REASON = "starting container failed: " + "a long reason " * 20


def on_terminal(cli: Cli, *arguments: str, columns: int = 100, **variables: str) -> str:
    """Run a command on a pseudo-terminal; return what it shows."""
    main, end = pty.openpty()
    program = "import sys; from stack.cli.main import run; sys.exit(run(sys.argv[1:]))"
    environment = {**os.environ, "TERM": "xterm", "COLUMNS": str(columns), **variables}
    environment = {name: text for name, text in environment.items() if text}
    done = subprocess.Popen(
        [sys.executable, "-c", program, "-H", cli.host, *arguments],
        stdout=end, stderr=end, env=environment,
    )  # fmt: skip
    os.close(end)
    shown = b""
    while True:
        try:
            part = os.read(main, 65536)
        except OSError:  # the other end is closed
            break
        if not part:
            break
        shown += part
    os.close(main)
    assert done.wait(60) == 0, shown
    return shown.decode().replace("\r\n", "\n")


@pytest.fixture
def failed(cli: Cli) -> Cli:
    cli("deploy", "--stable", "0", "shop")
    cli.engine.tasks[0]["Status"] = {"State": "failed", "Err": REASON}
    return cli


def test_a_table_fits_the_terminal_unless_no_trunc_is_given(failed: Cli) -> None:
    lines = on_terminal(failed, "ps", "shop", NO_COLOR="1").splitlines()
    assert max(map(len, lines)) <= 100
    assert any("starting container" in line and "…" in line for line in lines)
    whole = on_terminal(failed, "ps", "--no-trunc", "shop", NO_COLOR="1")
    assert " ".join(REASON.split()) in whole
    assert REASON.strip() in failed("ps", "shop")  # a pipe


def test_colors_are_used_only_on_terminals_that_support_them(failed: Cli) -> None:
    assert "\x1b[31mFailed" in on_terminal(failed, "ps", "shop", NO_COLOR="")
    for variables in ({"NO_COLOR": "1"}, {"TERM": "dumb", "NO_COLOR": ""}):
        assert "\x1b" not in on_terminal(failed, "ps", "shop", **variables)
    assert "\x1b" not in failed("ps", "shop")


def test_the_widest_columns_are_shortened_first() -> None:
    assert fitted([25, 30, 60], ["ID", "IMAGE", "ERROR"], 75) == [25, 25, 25]
    assert fitted([25, 30, 60], ["ID", "IMAGE", "ERROR"], 10) == [25, 7, 12]


def test_a_narrow_table_has_short_headings_and_no_empty_columns() -> None:
    headings = ["ID", "CURRENT STATE", "ERROR", "PORTS"]
    rows = [["a", "Failed 12 seconds ago", "exit 3", ""], ["b", "Running 2 minutes ago", "", ""]]
    lines = terminal_table(rows, headings, 30).splitlines()
    assert lines == ["ID  STATE          ERROR", "a   Failed 12 s    exit 3", "b   Running 2 min"]


def test_a_shortened_image_keeps_its_end() -> None:
    assert shortened("registry.example.com/shop/web:1.2", 12, keeps_end=True) == "…hop/web:1.2"
    assert shortened("a long reason", 7) == "a long…"


def test_wide_characters_take_two_columns() -> None:
    assert text_width("日本") == 4
    rows = terminal_table([["日本", "x"], ["a", "y"]], ["NAME", "B"], None).splitlines()
    assert [text_width(row.partition(end)[0]) for row, end in zip(rows[1:], "xy", strict=True)] == [
        7,
        7,
    ]


def test_an_empty_narrow_table_has_its_headings() -> None:
    assert terminal_table([], ["ID", "NAME", "CURRENT STATE"], 15) == "ID  NAME  STATE"


def test_the_ellipsis_depends_on_the_encoding_of_the_terminal(failed: Cli) -> None:
    lines = on_terminal(failed, "ps", "shop", NO_COLOR="1", PYTHONIOENCODING="latin-1").splitlines()
    assert any("starting container" in line and line.rstrip().endswith("~") for line in lines)


@pytest.fixture
def clock() -> tuple[list[float], Callable[[], float]]:
    now = [100.0]
    return now, lambda: now[0]


def last_lines(text: str) -> list[str]:
    return re.split(r"\x1b\[\d+A\x1b\[J", text)[-1].splitlines()


def test_the_live_view_shows_what_a_service_waits_for_and_for_how_long(
    clock: tuple[list[float], Callable[[], float]], capsys: pytest.CaptureFixture[str]
) -> None:
    now, read = clock
    view = LiveView(read)
    event = ServiceEvent(
        name="web", phase="updating", running=0, wanted=3, former=3, waits_for="old task", wait_s=10
    )
    view.show(event)
    now[0] += 4
    view.tick()
    assert last_lines(capsys.readouterr().out) == [
        "web: 0/3 updated, the old version still runs (updating, 4 s): stopping the old…"
    ]
    crash = "task: non-zero exit (1)"
    view.show(
        ServiceEvent(name="web", phase="starting", running=0, wanted=1, reason=crash,
                     waits_for="next try", wait_s=8)
    )  # fmt: skip
    assert last_lines(capsys.readouterr().out) == [
        f"web: 0/1 running (starting, 4 s): {crash}, next try in 8 s"
    ]
    now[0] += 2
    view.show(ServiceEvent(name="web", phase="running", running=1, wanted=1))
    now[0] += 5
    view.tick()
    view.show(EndEvent(result="converged", exit_code=0))
    assert last_lines(capsys.readouterr().out) == ["web: 1/1 running (6 s)"]


@pytest.mark.parametrize("reason", ["first\nsecond\nthird", "日本" * 60])
def test_a_service_takes_one_line_of_the_live_view(
    reason: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "60")
    LiveView().show(ServiceEvent(name="web", phase="starting", running=0, wanted=1, reason=reason))
    [line] = capsys.readouterr().out.splitlines()
    assert text_width(line) < 60


HOSTILE = "\x1b]0;title\x07a\x1b[2J\rb\nerror: forged\x9b31m\u202ec\x7f"
SHOWN = r"\u001b]0;title\u0007a\u001b[2J b error: forged\u009b31m\u202ec\u007f"


@pytest.fixture
def hostile(cli: Cli) -> Cli:
    """A cluster in which everything that its users and nodes name holds control characters."""
    cli("deploy", "--stable", "0", "shop")
    for service in cli.engine.services.values():
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] = HOSTILE
    for task in cli.engine.tasks:
        task["Status"] = {"State": "failed", "Err": HOSTILE}
    for node in cli.engine.nodes:
        node["Description"]["Hostname"] = HOSTILE
    cli.engine.audit = [entry(Who=HOSTILE, Action=HOSTILE)]
    cli.engine.warnings = [HOSTILE]
    return cli


@pytest.mark.parametrize(
    "command",
    ["ps shop", "services shop", "ps -q shop", "node ls", "node ls -q", "status shop", "audit",
     "deploy --detach shop"],
)  # fmt: skip
def test_control_characters_of_others_are_escaped(hostile: Cli, command: str) -> None:
    hostile(*command.split())
    shown = hostile.out + hostile.err
    assert "\x1b" not in shown
    assert all(line.isprintable() for line in shown.splitlines()), shown
    assert not any(line.startswith("error: forged") for line in shown.splitlines())
    on_screen = on_terminal(hostile, *command.split(), columns=300, NO_COLOR="1")
    assert all(line.isprintable() for line in on_screen.splitlines()), on_screen


def test_the_reason_of_a_failure_stays_on_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    Output().show(FailureEvent(task="web.1", service="web", node="h1", reason=HOSTILE, exit_code=1))
    [line] = capsys.readouterr().err.splitlines()
    assert line.endswith(r"b error: forged\u009b31m\u202ec\u007f")


def test_programs_get_texts_unescaped(hostile: Cli) -> None:
    hostile("ps", "shop")
    assert SHOWN in hostile.out
    rows = json.loads(hostile("ps", "--json", "shop"))
    assert HOSTILE in {row["Error"] for row in rows}
    template = ("ps", "--format", "{{.Error}}", "shop")
    assert HOSTILE in hostile(*template)
    on_screen = on_terminal(hostile, *template, NO_COLOR="1")
    assert all(line.isprintable() for line in on_screen.splitlines()), on_screen


def test_control_characters_in_an_error_are_escaped(cli: Cli) -> None:
    cli.engine.refusal = "no \x1b[2J\x9b1m"
    cli("cluster", "inspect", code=1)
    assert r"no \u001b[2J\u009b1m" in cli.err


def test_a_very_long_cell_is_shortened(failed: Cli) -> None:
    failed.engine.tasks[0]["Status"] = {"State": "failed", "Err": "x" * 100_000}
    assert max(map(len, failed("ps", "shop").splitlines())) < 1200


def test_our_own_colors_and_newlines_are_kept() -> None:
    with redirect_stdout(io.TextIOWrapper(io.BytesIO())):
        assert harmless("a\tb\nc é\u00a0ñ 日本 👩‍🚀") == "a\tb\nc é\u00a0ñ 日本 👩‍🚀"
        assert harmless(f"{paint('a', RED)}\x1b[31m") == r"a\u001b[31m"
