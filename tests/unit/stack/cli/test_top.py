"""``stack top`` against an Engine API on a real socket, in a pipe and on a terminal."""

import fcntl
import json
import os
import pty
import re
import select
import struct
import subprocess
import sys
import termios
import time
from pathlib import Path
from typing import Any

import pytest

from stack.console.terminal import text_width
from stack.features.usage.output import (
    GROUPS,
    SORTS,
    columns_of,
    screen,
    usage_rows,
    with_texts,
)
from tests.unit.stack.cli.command_line import Cli
from tests.unit.stack.engine_server import Failure


def host(number: int, cpu: float) -> dict[str, Any]:
    return {
        "NodeID": f"n{number}",
        "Hostname": f"h{number}",
        "At": 1.0,
        "Cores": 4,
        "CpuCores": cpu,
        "MemoryBytes": number << 30,
        "MemoryTotalBytes": 8 << 30,
        "DiskBytes": 1 << 30,
        "DiskTotalBytes": 10 << 30,
        "ReceivedBytesPerS": 1500,
        "SentBytesPerS": 10,
        "Load1": 0.25,
    }


def task(name: str, node: str, cpu: float, memory: int = 1 << 20, net: int = 0) -> dict[str, Any]:
    service = name.rpartition(".")[0]
    return {
        "TaskID": name,
        "ServiceID": service,
        "NodeID": node,
        "ContainerID": f"c-{name}",
        "Name": name,
        "Service": service,
        "Stack": service.partition("_")[0] if "_" in service else "",
        "CpuCores": cpu,
        "MemoryBytes": memory,
        "MemoryLimitBytes": 0,
        "ReceivedBytesPerS": net,
        "SentBytesPerS": 0,
        "ReadBytesPerS": 0,
        "WrittenBytesPerS": 0,
        "Processes": 1,
    }


USAGE = {
    "Nodes": [host(1, 0.5), host(2, 2.25)],
    "Tasks": [
        task("shop_web.10", "n1", 0.1, net=9),
        task("shop_web.2", "n2", 0.1),
        task("shop_db.1", "n1", 0.75, memory=5 << 20),
        task("alone.1", "n2", 0.2),
    ],
    "Missing": [{"NodeID": "n3", "Hostname": "h3", "Reason": "it is down"}],
}


@pytest.fixture
def usage(cli: Cli) -> list[str]:
    """The stacks that were asked for; the server reports `USAGE`."""
    asked: list[str] = []
    others = cli.engine.answer

    def answer(method: str, path: str, query: dict[str, str], body: Any) -> Any:
        if not path.endswith("/stackyard/usage"):
            return others(method, path, query, body)
        asked.append(query.get("stack", ""))
        if asked[-1] == "missing":
            raise Failure(404, "stack missing not found")
        return USAGE

    cli.engine.answer = answer  # type: ignore[method-assign]
    return asked


def names(by: str, sort: str = "cpu", *, is_whole: bool = True) -> list[str]:
    return [row["Name"] for row in usage_rows(USAGE, by, sort, is_whole=is_whole)]


def test_rows_are_summed_and_sorted() -> None:
    assert names("task") == ["shop_db.1", "alone.1", "shop_web.2", "shop_web.10"]
    assert names("task", "network")[0] == "shop_web.10"
    assert names("task", "name") == ["alone.1", "shop_db.1", "shop_web.2", "shop_web.10"]
    assert names("service", "memory") == ["shop_db", "shop_web", "alone"]
    assert names("stack") == ["shop"], "a service without a stack is in none"
    assert names("node") == ["h2", "h1"]
    assert names("node", is_whole=False) == ["h1", "h2"], "the tasks there, not the hosts"
    [shop] = usage_rows(USAGE, "stack", "cpu", is_whole=True)
    assert (shop["Tasks"], shop["CpuCores"], shop["Processes"]) == (3, 0.95, 3)


def test_sizes_have_the_units_of_docker_stats() -> None:
    sizes = (0, 1023, 1024, 5557452, 3 << 30, 1 << 50)
    row = dict.fromkeys(("CpuCores", "MemoryBytes", "ReceivedBytesPerS", "SentBytesPerS"), 0)
    row |= {"ReadBytesPerS": 0, "WrittenBytesPerS": 0}
    assert [with_texts(row | {"MemoryBytes": size})["Memory"] for size in sizes] == [
        "0 B", "1023 B", "1.0 KiB", "5.3 MiB", "3.0 GiB", "1024.0 TiB",
    ]  # fmt: skip
    rates = [with_texts(row | {"SentBytesPerS": rate})["Sent"] for rate in (999, 1000, 2_500_000)]
    assert rates == ["999 B/s", "1.0 kB/s", "2.5 MB/s"]


@pytest.mark.parametrize("by", GROUPS)
@pytest.mark.parametrize("sort", SORTS)
@pytest.mark.parametrize(("width", "height"), [(200, 50), (80, 5), (30, 3), (12, 2)])
def test_a_screen_is_not_larger_than_the_terminal(
    by: str, sort: str, width: int, height: int
) -> None:
    many = {**USAGE, "Tasks": [*USAGE["Tasks"], task(f"{'long' * 20}_名.1", "n1", 1.0)]}
    rows = usage_rows(many, by, sort, is_whole=True)
    lines = screen(rows, columns_of(by, rows), sort, width, height)
    assert len(lines) == min(height, len(rows) + 1)
    assert max(text_width(line) for line, _ in lines) <= width
    if len(rows) + 1 > height:
        assert lines[-1] == (f"and {len(rows) - height + 2} more", True)


def test_a_pipe_gets_one_table(cli: Cli, usage: list[str]) -> None:
    lines = [re.split(r" {2,}", line) for line in cli("top").splitlines()]
    assert lines[0][:4] == ["NAME", "TASKS", "CPU %", "MEMORY"]
    assert lines[1][:4] == ["shop_db", "1", "75.0", "5.0 MiB"]
    assert cli.err == "warning: no usage of node h3: it is down\n"
    assert "shop_web.10" in cli("top", "shop")
    assert usage == ["", "shop"]
    nodes = cli("top", "--by", "node", "--format", "{{.Name}} {{.CPU}} {{.Cores}} {{.Memory}}")
    assert nodes == "h2 225.0 4 2.0 GiB\nh1 50.0 4 1.0 GiB\n"


def test_full_names_of_services_need_no_project(cli: Cli, usage: list[str]) -> None:
    Path("other.yml").write_text("services: {web: {image: 'web:1'}, db: {image: 'db:1'}}")
    cli("deploy", "-d", "--resolve-image", "never", "-c", "other.yml", "shop")
    Path("docker-compose.yml").unlink(missing_ok=True)
    assert cli("top", "shop_db", "--format", "{{.Name}}") == "shop_db.1\n"
    assert len(json.loads(cli("top", "shop_db", "shop_web", "--json"))) == 3
    assert cli("top", "shop_db", "--by", "node", "--format", "{{.CPU}}") == "75.0\n"


def test_json_output_has_numbers(cli: Cli, usage: list[str]) -> None:
    rows = json.loads(cli("top", "--by", "task", "--sort", "name", "--json"))
    assert rows[1] == {**USAGE["Tasks"][2], "Node": "h1"}
    [first, *_] = json.loads(cli("top", "--by", "node", "--json"))
    assert (first["Name"], first["CpuCores"], first["Tasks"]) == ("h2", 2.25, 2)


def test_an_unknown_stack_or_order_is_named_in_the_error(cli: Cli, usage: list[str]) -> None:
    cli("top", "missing", code=1)
    assert cli.err == "error: stack missing not found\n"
    cli("top", "--by", "pod", code=2)
    assert "'pod' is not one of 'node', 'stack', 'service', 'task'" in cli.err


def test_docker_swarm_reports_no_usage(cli: Cli) -> None:
    cli("top", code=1)
    assert "not supported by Docker Swarm" in cli.err


class Terminal:
    """A command on a terminal of 100 columns and 8 lines."""

    def __init__(self, *arguments: str) -> None:
        self._master, slave = pty.openpty()
        fcntl.ioctl(slave, termios.TIOCSWINSZ, struct.pack("HHHH", 8, 100, 0, 0))
        environment = {**os.environ, "TERM": "xterm", "NO_COLOR": "1"}
        environment.pop("COLUMNS", None)
        self.process = subprocess.Popen(
            [sys.executable, "-c", "from stack.cli.main import main; main()", *arguments],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            env=environment,
            start_new_session=True,
        )
        os.close(slave)
        self.output = ""

    def wait_for(self, text: str) -> str:
        """Return the output since the last call up to `text`."""
        deadline = time.monotonic() + 60
        while text not in self.output:
            assert select.select([self._master], [], [], deadline - time.monotonic())[0]
            self.output += os.read(self._master, 65536).decode()
        before, _, self.output = self.output.partition(text)
        return before

    def press(self, key: str) -> None:
        os.write(self._master, key.encode())

    def end(self) -> int:
        self.wait_for("\x1b[?1049l")
        code = self.process.wait(60)
        os.close(self._master)
        return code


def test_keys_change_the_live_view(cli: Cli, usage: list[str]) -> None:
    terminal = Terminal("-H", cli.host, "top")
    first = terminal.wait_for("\x1b[J")
    assert "2 nodes, 4 tasks  CPU 2.8 of 8 cores  memory 3.0 GiB of 16.0 GiB" in first
    assert "no usage of node h3: it is down" in first
    assert first.index("shop_db") < first.index("shop_web")
    terminal.press("a")
    assert terminal.wait_for("\x1b[J").index("alone") > 0
    terminal.press("\x1b[B" * 3)  # the mouse wheel
    terminal.wait_for("\x1b[J")
    terminal.press("b")
    assert "alone.1" in terminal.wait_for("\x1b[J")
    terminal.wait_for("\x1b[J")  # by itself, after two seconds
    terminal.press("q")
    assert terminal.end() == 0
    assert len(usage) >= 2
