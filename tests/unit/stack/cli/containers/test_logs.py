"""``stack service logs`` and ``stack logs``."""

import signal
import subprocess
import sys
import threading
from pathlib import Path

import msgspec
import pytest

from stack.engine.client import EngineClient
from stack.engine.log_lines import _RUN_BYTES, LogLine
from stack.engine_api.log_search import Line, SearchPart, Source
from tests.unit.stack.cli.command_line import DEPLOY, Cli


def _frame(stream: int, line: str) -> bytes:
    return bytes((stream, 0, 0, 0)) + len(line).to_bytes(4, "big") + line.encode()


def test_lines_have_task_and_node_and_keep_their_stream(cli: Cli) -> None:
    cli(*DEPLOY)
    task = next(t for t in cli.engine.tasks if t["Slot"] == 2)
    words = f"com.docker.swarm.node.id=node1,com.docker.swarm.task.id={task['ID']}"
    cli.engine.log = _frame(1, f"{words} out\n") + _frame(2, f"{words} err\n")
    assert cli("service", "logs", "-f", "shop_web") == "shop_web.2@alpha | out\n"
    assert cli.err == "shop_web.2@alpha | err\n"
    assert cli("service", "logs", "-f", "--raw", "-n", "5", task["ID"]) == "out\n"
    assert cli.engine.log_queries[-1]["of"] == f"tasks/{task['ID']}"
    assert cli.engine.log_queries[-1]["tail"] == "5"
    _let_nodes_find(cli, web=[1])
    shown = cli("service", "logs", "--raw", "-t", "--since", "10m", "shop_web")
    assert shown == f"{_time(1)} web 1\n"
    assert float(cli.engine.log_queries[-1]["since"]) > 0
    _let_nodes_find(cli)
    cli("service", "logs", "nosuch", code=1)
    assert cli.err == "error: service or task nosuch not found\n"
    cli("service", "logs", "--since", "soon", "shop_web", code=2)


def test_lines_of_a_removed_task_have_the_names_of_service_and_node(cli: Cli) -> None:
    cli(*DEPLOY)
    service = next(t for t in cli.engine.tasks if t["Slot"] == 2)["ServiceID"]
    ids = {"node": "node1", "service": service, "task": "8x9nk0nihht3flnr3yeixbgze"}
    words = ",".join(f"com.docker.swarm.{kind}.id={value}" for kind, value in ids.items())
    cli.engine.log = _frame(1, f"{words} out\n")
    assert cli("service", "logs", "-f", "shop_web") == "shop_web.8x9nk0nihht3@alpha | out\n"


def test_parts_of_a_long_line_are_joined(cli: Cli) -> None:
    cli(*DEPLOY)
    words = [f"com.docker.swarm.node.id=n,com.docker.swarm.task.id={name}" for name in "ab"]
    parts = [(1, 0, "long "), (1, 0, "line\n"), (1, 0, "long "), (1, 1, "b\n"), (2, 0, "err\n")]
    cli.engine.log = b"".join(_frame(stream, f"Z {words[at]} {text}") for stream, at, text in parts)
    shown = cli("service", "logs", "-f", "-t", "shop_web")
    assert shown == "a@n | Z long line\na@n | Z long b@n | Z b\n"
    assert cli.err == "a@n | Z err\n"


@pytest.mark.parametrize("run_bytes", [1, 1 << 20])
def test_the_lines_of_a_stack_are_in_the_order_of_time(cli: Cli, monkeypatch, run_bytes) -> None:
    monkeypatch.setattr("stack.engine.log_lines._RUN_BYTES", run_bytes)
    cli(*DEPLOY)
    _let_nodes_find(cli, new=[5, 4], old=[1, 3], db=[2])
    shown = cli("logs", "--raw").splitlines()
    assert shown == ["old 1", "db 2", "old 3", "new 5", "new 4"], "a clock was set back at the end"


def test_the_installed_program_sorts_a_log_that_does_not_fit_in_memory(cli: Cli) -> None:
    cli(*DEPLOY)
    padding = "x" * (_RUN_BYTES // 3000)
    parts = [SearchPart(searched=2)]
    for first, task in enumerate("ab"):
        source = Source(task_id=task, name=task, service="shop_web", service_id="s")
        lines = (Line(f"{at:04}Z", 1, f"{at} {padding}\n") for at in range(first, 4000, 2))
        parts += (SearchPart(source=source, lines=[line]) for line in lines)
    cli.engine.search = msgspec.json.Encoder().encode_lines(parts)
    command = [Path(sys.executable).with_name("stack"), "-H", cli.host, "logs", "--raw", "shop"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert [int(line.split()[0]) for line in done.stdout.splitlines()] == list(range(4000))


def test_the_log_of_a_terminal_has_no_frames(cli: Cli) -> None:
    Path("docker-compose.yml").write_text("services: {web: {image: i, tty: true}}")
    cli(*DEPLOY)
    cli.engine.log = b"com.docker.swarm.task.id=gone,com.docker.swarm.node.id=n hello\r\n"
    assert cli("service", "logs", "-f", "shop_web") == "gone@n | hello\r\n"


@pytest.mark.parametrize(("is_interrupted", "code"), [(True, 130), (False, 1)])
def test_following_stacks_can_be_ended_while_one_is_quiet(
    cli: Cli, *, is_interrupted: bool, code: int
) -> None:
    cli(*DEPLOY)
    cli(*(word for word in DEPLOY if word != "shop"), "blog")
    end = threading.Event()
    cli.engine.quiet = {"shop": end, **({"blog": end} if is_interrupted else {})}
    cli.engine.log = _frame(1, "com.docker.swarm.node.id=n,com.docker.swarm.task.id=gone out\n")
    # Where tests run in a shell's background, they and what they start pass over interrupts.
    command = ["env", "--default-signal=INT", sys.executable]
    command += ["-m", "stack", "-H", cli.host, "logs", "-f", "shop", "blog"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as running:
        try:
            assert running.stdout
            running.stdout.close()  # the reader goes, as `| head` does
            while is_interrupted and len(cli.engine.log_queries) < 2:
                assert running.poll() is None
            if is_interrupted:
                running.send_signal(signal.SIGINT)
            assert running.wait(60) == code
        finally:
            running.kill()
            end.set()


def _named_frame(service_id: str, name: str, text: str) -> bytes:
    ids = f"com.docker.swarm.service.id={service_id},com.docker.swarm.task.id=t{service_id}"
    return _frame(1, f"{ids},com.stackyard.name={name}%40alpha {text}\n")


@pytest.mark.parametrize("options", ["", "-f", "-f --since 1h"])
def test_the_log_of_a_stack_takes_one_connection(cli: Cli, options: str) -> None:
    cli(*DEPLOY)
    first, second = cli.engine.services
    _let_nodes_find(cli, web=[])
    cli.engine.log = _named_frame(first, "a.1", "one") + _named_frame(second, "b.1", "two")
    if "--since" in options:
        cli.engine.log = b""
    cli.engine.connections = 0
    shown = cli("logs", *options.split(), "shop")
    assert cli.engine.connections == 1
    if options == "-f":
        assert shown == "a.1@alpha | one\nb.1@alpha | two\n"
        assert [query["of"] for query in cli.engine.log_queries] == ["stacks/shop"]


def test_named_services_of_a_stack_share_a_stream(cli: Cli) -> None:
    cli(*DEPLOY)
    first, second = cli.engine.services
    cli.engine.log = _named_frame(first, "a.1", "one") + _named_frame("third", "c.1", "three")
    cli.engine.connections = 0
    assert cli("logs", "-f", "web", "shop_db") == "a.1@alpha | one\n"
    [query] = cli.engine.log_queries
    assert (query["of"], query["services"]) == ("stacks/shop", ",".join(sorted((first, second))))
    assert cli.engine.connections == 1


def test_control_characters_are_escaped_only_in_the_prefix_of_a_line(cli: Cli) -> None:
    cli(*DEPLOY)
    cli.engine.nodes[0]["Description"]["Hostname"] = "al\x1b[2J\npha"
    words = f"com.docker.swarm.node.id=node1,com.docker.swarm.task.id={cli.engine.tasks[0]['ID']}"
    cli.engine.log = _frame(1, f"{words} \x1b[32mgreen\x1b[0m\n")
    shown = cli("service", "logs", "-f", "shop_web")
    assert shown.endswith("@al\\u001b[2J pha | \x1b[32mgreen\x1b[0m\n")


def test_the_name_in_the_compose_file_is_enough_if_one_stack_or_the_project_has_it(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    cli(*DEPLOY)
    cli("logs", "shop_web")
    cli("logs", "web")
    by_full_name, by_short_name = cli.engine.log_queries
    assert by_short_name == by_full_name
    cli(*(word for word in DEPLOY if word != "shop"), "other")
    cli("logs", "web", "db")
    assert len(cli.engine.log_queries) == 4
    monkeypatch.chdir("..")
    cli("logs", "web", code=1)
    assert cli.err.endswith("write one of other_web, shop_web\n")


def _time(second: int) -> str:
    return f"2026-01-31T02:00:{second:02}.000000000Z"


def _let_nodes_find(cli: Cli, **seconds_by_task: list[int]) -> None:
    parts = [SearchPart(searched=len(seconds_by_task))]
    for task, seconds in seconds_by_task.items():
        source = Source(task_id=task, name=task, service="shop_web", service_id="s")
        lines = [Line(_time(second), 1, f"{task} {second}\n") for second in seconds]
        parts.append(SearchPart(source=source, lines=lines))
    cli.engine.search = msgspec.json.Encoder().encode_lines(parts)


@pytest.mark.parametrize(("tail", "followed_tail"), [("all", "all"), ("2", "all"), ("0", "0")])
def test_following_continues_each_task_where_the_search_ended(cli, tail, followed_tail) -> None:
    cli(*DEPLOY)
    _let_nodes_find(cli, gone=[1], live=[2, 5])
    words = "com.docker.swarm.node.id=n,com.docker.swarm.task.id="
    followed = [("live", 2), ("live", 5), ("live", 6), ("new", 4)]
    cli.engine.log = b"".join(
        _frame(1, f"{_time(second)} {words}{task} {task} {second}\n") for task, second in followed
    )
    shown = cli("logs", "--raw", "-f", "--since", "1", "--tail", tail, "shop_web")
    assert shown.splitlines() == ["gone 1", "live 2", "live 5", "live 6", "new 4"]
    assert [query["tail"] for query in cli.engine.log_queries] == [tail, followed_tail]
    searched, followed_since = (float(query["since"]) for query in cli.engine.log_queries)
    assert searched == 1
    assert followed_since > 1, "what the search has covered is not downloaded again"


def test_following_a_removed_service_shows_its_kept_logs_and_ends(cli: Cli) -> None:
    _let_nodes_find(cli, gone=[1])
    assert cli("logs", "--raw", "-f", "--since", "1h", "old_web") == "gone 1\n"
    _let_nodes_find(cli)
    cli("logs", "-f", "--since", "1h", "old_web", code=1)
    assert "old_web" in cli.err


def test_following_until_now_prints_what_the_nodes_find(cli: Cli) -> None:
    cli(*DEPLOY)
    _let_nodes_find(cli, web=[1, 2])
    assert cli("logs", "--raw", "-f", "--until", "0s", "shop_web") == "web 1\nweb 2\n"


@pytest.mark.parametrize("tail", ["all", "0"])
def test_lines_that_lag_behind_the_time_of_until_are_printed_once(cli, monkeypatch, tail) -> None:
    cli(*DEPLOY)
    _let_nodes_find(cli, web=[])
    seconds = [1, 2, 2, 3]  # the parts of a long line have one time
    lines = [
        LogLine("n", "s", "web", _time(second), b"%d\n" % number, is_error=False)
        for number, second in enumerate(seconds)
    ]
    too_late = LogLine("n", "s", "web", "2999-01-01T00:00:00.000000000Z", b"late\n", is_error=False)
    end = threading.Event()

    def lagging(_client, _place, query, **_):
        yield lines[:2] if query["follow"] else [*lines, too_late]
        if query["follow"]:
            end.wait()

    monkeypatch.setattr(EngineClient, "logs", lagging)
    monkeypatch.setattr(EngineClient, "now_s", lambda _: 2_000_000_000)
    monkeypatch.setattr("stack.cli.containers.logs._LAST_LINES_S", 0)
    try:
        shown = cli("logs", "--raw", "-f", "-n", tail, "--until", "2000000000.1", "shop_web")
    finally:
        end.set()
    assert shown == "0\n1\n2\n3\n"
