"""Programs do the same without the parts of libraries that `stack.lean_imports` leaves out."""

import copy
import http.client
import json
import pickle
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from stack.lean_imports import lazy_patterns

WHOLE = """
import contextlib, sys
import aiohttp, asyncio, docker, msgspec, ssl, unittest.mock, yaml
from stack import lean_imports
lean_imports.lazy_patterns = contextlib.nullcontext
"""
"""What is loaded already stays as it is."""

RUN = "from {} import main; main()"


def output_of(script: str) -> str:
    done = subprocess.run(
        [sys.executable, "-c", script], check=False, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("arguments", [["config"], ["config", "--objects"], ["check"], ["ls"]])
def test_commands_behave_the_same_with_complete_libraries(
    tmp_path: Path, arguments: list[str]
) -> None:
    file = tmp_path / "compose.yaml"
    file.write_text("services: {web: {image: 'web:1', ports: ['80:80'], environment: {A: on}}}")
    found = [
        subprocess.run(
            [sys.executable, "-c", before + RUN.format("stack.cli.main"), *arguments],
            env={"DOCKER_HOST": f"unix://{tmp_path}/none"},
            cwd=tmp_path,
            capture_output=True,
            text=True,
            check=False,
        )
        for before in ("", WHOLE)
    ]
    results = [(one.returncode, one.stdout, one.stderr) for one in found]
    assert results[0] == results[1]
    assert results[0][0] == (1 if arguments == ["ls"] else 0), results[0]


@pytest.mark.parametrize(
    ("module", "options", "path"),
    [
        ("cluster.daemon.main", ["--network-socket", "none"], "/info"),
        ("cluster.daemon.netd", ["--plugin-socket", "plugin"], "/status"),
    ],
)
def test_daemons_behave_the_same_with_complete_libraries(
    tmp_path: Path, module: str, options: list[str], path: str
) -> None:
    common = ["--state-dir", "state", "--socket", "socket", "--engine", f"unix://{tmp_path}/none"]
    results = []
    for before in ("", WHOLE):
        command = [sys.executable, "-c", before + RUN.format(module), *common, *options]
        with subprocess.Popen(command, cwd=tmp_path, stderr=subprocess.PIPE, text=True) as daemon:
            try:
                response = request(daemon, tmp_path / "socket", path)
            finally:
                daemon.send_signal(signal.SIGTERM)
            _, log = daemon.communicate(timeout=60)
        results.append((response, daemon.returncode, re.sub(r"timestamp=\S+ ", "", log)))
    assert results[0] == results[1]
    assert "Traceback" not in results[0][2]


def request(daemon: subprocess.Popen[str], place: Path, target: str) -> tuple[int, bytes] | None:
    """Return the response on the daemon's socket; None if it ends before it has one."""
    with socket.socket(socket.AF_UNIX) as opened:
        while daemon.poll() is None:
            with suppress(FileNotFoundError, ConnectionRefusedError):
                opened.connect(str(place))
                opened.sendall(f"GET {target} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
                response = http.client.HTTPResponse(opened)
                response.begin()
                return response.status, response.read()
            time.sleep(0.05)
    return None


def test_a_lazy_pattern_behaves_like_any_other() -> None:
    with lazy_patterns():
        word = re.compile("W(.)", re.IGNORECASE)
        broken = re.compile("(")
    assert type(re.compile("b")) is re.Pattern
    assert isinstance(word, re.Pattern)
    assert (word.pattern, word.groups) == ("W(.)", 1)
    assert word.sub(r"\1", "web wall") == "eb all"
    assert re.sub(word, "-", "web") == "-b"
    assert [found[1] for found in word.finditer("web wall")] == ["e", "a"]
    with pytest.raises(re.error):
        broken.match("")


def test_a_lazy_pattern_can_be_copied_and_pickled_before_its_first_use() -> None:
    for copied in (copy.copy, copy.deepcopy, lambda one: pickle.loads(pickle.dumps(one))):
        with lazy_patterns():
            word = re.compile("w(.)", re.IGNORECASE)
        assert copied(word) == re.compile("w(.)", re.IGNORECASE)


def test_a_module_looks_missing_only_to_imports_in_the_context() -> None:
    script = """
import json
from stack.lean_imports import stand_ins
with stand_ins({"json": None, "colorsys": None}):
    import json
    try:
        import colorsys
    except ImportError as error:
        print(error)
import colorsys
print(colorsys.__name__)
"""
    found = output_of(script).splitlines()
    assert found == ["import of colorsys halted; None in sys.modules", "colorsys"]


def test_commands_load_msgspec_and_yaml_without_unused_parts() -> None:
    script = """
import json, sys
from stack.lean_imports import skip_unused_modules
skip_unused_modules()
import msgspec, yaml
from stack.compose import yaml_reader
skipped = {"uuid", "decimal", "base64", "datetime", "typing_extensions", "msgspec.inspect"}
print(json.dumps(sorted(skipped & set(sys.modules))))
import datetime, decimal, uuid

class Point(msgspec.Struct):
    x: int
    at: datetime.date

print(json.dumps([
    msgspec.json.encode(Point(1, datetime.date(2026, 1, 2))).decode(),
    msgspec.json.decode('{"x": 2, "at": "2026-01-02"}', type=Point).at.year,
    yaml.safe_load("{a: [1, b], at: 2026-01-02}")["at"] == datetime.date(2026, 1, 2),
    yaml.dump({"a": [1, "b"]}),
    str(decimal.Decimal("1.5") + uuid.UUID(int=1).int),
]))
"""
    skipped, found = map(json.loads, output_of(script).splitlines())
    assert skipped == []
    assert found == ['{"x":1,"at":"2026-01-02"}', 2026, True, "a:\n- 1\n- b\n", "2.5"]


def test_a_skipped_module_is_loaded_if_a_library_needs_it() -> None:
    script = """
from stack import lean_imports
lean_imports.Unused = None  # which cannot be imported
lean_imports._UNUSED |= {"msgspec": ("msgspec.json",), "yaml": ("yaml.nodes",)}
lean_imports.skip_unused_modules()
import msgspec, yaml
from stack.compose.yaml_reader import read_yaml
read_yaml("a: 1", "a.yml")
print(msgspec.msgpack.decode(msgspec.msgpack.encode(1)), yaml.safe_load("a: !!binary aGk="))
"""
    assert output_of(script) == "1 {'a': b'hi'}\n"


@pytest.mark.parametrize(
    ("script", "left_out"),
    [
        ("from cluster.engine.sdk_calls import load_sdk; load_sdk()", "charset_normalizer"),
        (
            (
                "import contextlib, sys; from cluster.daemon.netd import main\n"
                "sys.argv = ['stack-netd', '--state-dir', '/dev/null/none']\n"
                "with contextlib.suppress(SystemExit): main()"
            ),
            "_ssl",
        ),
    ],
)
def test_daemons_load_libraries_without_unused_parts(script: str, left_out: str) -> None:
    assert output_of(f"{script}\nimport sys; print({left_out!r} in sys.modules)") == "False\n"


def test_importing_a_module_leaves_asyncio_with_tls() -> None:
    script = """
import sys
import cluster.daemon.netd, cluster.network.netd_process
import asyncio.sslproto
print(asyncio.sslproto.ssl.__name__)
"""
    assert output_of(script) == "ssl\n"
