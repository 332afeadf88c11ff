"""Commands speak of a project's mounted files by their paths; the manager's cluster is in memory."""

import asyncio
import hashlib
import json
import os
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import yaml

from cluster.errors import PermissionDenied
from cluster.features.volumes import routes
from cluster.model.stack import KEPT_REVISIONS
from stack.cli.main import run
from stack.deploy.planning import file_versions
from stack.engine.client import EngineClient
from stack.project_files.content import MOST_PATH_BYTES
from tests.compat.memory_node import MemoryNode
from tests.support.manual_clock import ManualClock
from tests.unit.cluster.api.api_client import HeaderClient, cluster_client
from tests.unit.stack.engine_server import EngineServer, serving

DEPLOY = ("deploy", "--detach", "--resolve-image", "never")
DIFF = ("diff", "--resolve-image", "never")
MOUNTS = {
    "web": ["./conf.d:/etc/conf.d:ro", "./a.conf:/a:ro", "./b.conf:/b:ro"],
    "app": ["./a.conf:/a:ro", "./data:/data", "./app.db:/app.db"],
}


class Stack:
    """Runs the command, and keeps what it has printed."""

    def __init__(self, host: str, capsys: pytest.CaptureFixture[str]) -> None:
        self._host, self._capsys, self.err = host, capsys, ""

    def __call__(self, *arguments: str, code: int = 0) -> list[str]:
        found = run(["-H", self._host, *arguments])
        out, self.err = self._capsys.readouterr()
        assert found == code, self.err + out
        assert "hush" not in out + self.err
        return out.splitlines()


@pytest.fixture
def stack(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Iterator[Stack]:
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    for name in ("conf.d/site", "a.conf", "b.conf", "data/seed", "app.db"):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("hush")
    write(MOUNTS)
    is_serving, is_over = threading.Event(), threading.Event()

    async def serve() -> None:
        async with cluster_client(HeaderClient, MemoryNode(), ManualClock(), tmp_path):
            is_serving.set()
            await asyncio.to_thread(is_over.wait)

    with serving(EngineServer(), tmp_path):
        (server := threading.Thread(target=lambda: asyncio.run(serve()))).start()
        try:
            assert is_serving.wait(30)
            yield Stack(f"unix://{tmp_path}/stackd.sock", capsys)
        finally:
            is_over.set()
            server.join()


def write(mounts: dict[str, list[str]]) -> None:
    services = {name: {"image": "i", "volumes": one} for name, one in mounts.items()}
    Path("compose.yml").write_text(json.dumps({"services": services}))


def test_diff_names_the_edited_path_at_the_services_that_mount_it(stack: Stack) -> None:
    sent = {line for line in stack(*DEPLOY) if "Creating" not in line}
    assert {"Sending ./conf.d", "Sending ./a.conf, ./b.conf", "Sending ./data"} < sent
    assert stack(*DIFF) == ["stack shop: no changes"]
    for edited, shown, service in (
        ("b.conf", "./b.conf", "web"),
        ("conf.d/site", "./conf.d", "web"),
        ("data/seed", "./data", "app"),
    ):
        Path(edited).write_text("hush now")
        assert stack(*DIFF, code=10) == [
            f"~ service shop_{service}: update",
            f"    ~ {shown}: its content has changed",
            f"    affects future tasks: {shown}",
        ]
        assert stack(*DEPLOY, "--dry-run", code=10)[1] == f"    ~ {shown}: its content has changed"
        assert not [line for line in stack(*DEPLOY) if "secret" in line]
        assert stack("history", "shop")[1].split()[-1] == shown
    stack("rollback", "--detach", "shop")
    assert stack("history", "shop")[1].split()[-1] == "./data"
    assert "Removing the cluster's copy of ./conf.d (" in "".join(stack("rm", "shop"))


def test_diff_shows_a_changed_mount_and_not_the_files_beside_it(stack: Stack) -> None:
    stack(*DEPLOY)
    Path("c.conf").touch()
    write({**MOUNTS, "web": ["./a.conf:/a:ro", "./b.conf:/other:ro", "./c.conf:/c:ro"]})
    assert stack(*DIFF, code=10)[:-1] == [
        "~ service shop_web: update",
        '    ~ ./b.conf: "read-only at /b" -> "read-only at /other"',
        '    + ./c.conf: "read-only at /c"',
        '    - ./conf.d: "read-only at /etc/conf.d"',
    ]


def test_a_plan_has_no_content_and_notices_an_edit(stack: Stack) -> None:
    stack(*DIFF, "-o", "plan", code=10)
    assert not [one for one in ("hush", "Data") if one in Path("plan").read_text()]
    Path("conf.d/site").write_text("other")
    stack(*DEPLOY, "--plan", "plan", code=1)
    assert "a mounted file or an image digest have changed" in stack.err
    Path("conf.d/site").write_text("hush")
    Path.cwd().rename("../moved")
    stack(*DEPLOY, "--plan", "plan")


def test_archives_go_with_the_last_revision_that_needs_them(stack: Stack) -> None:
    def listed() -> set[str]:
        return set(stack("secret", "ls", "--format", "{{.ProjectFiles}}"))

    write({"web": ["./a.conf:/a:ro", "./b.conf:/b:ro"]})
    stack(*DEPLOY)
    write({"web": ["./a.conf:/a:ro"]})
    stack(*DEPLOY, "--prune")
    assert stack(*DIFF, "--prune") == ["stack shop: no changes"]
    assert listed() == {"./a.conf, ./b.conf", "./a.conf"}
    for number in range(KEPT_REVISIONS):
        write({"web": [f"./a.conf:/a{number}:ro"]})
        stack(*DEPLOY)
    assert listed() == {"./a.conf"}


def test_import_writes_the_mounts_back(stack: Stack) -> None:
    stack(*DEPLOY)
    assert stack("import", "shop", "-o", "out") == ["out/docker-compose.yml"]
    (warning,) = stack.err.splitlines()
    assert warning.endswith("this file: ./a.conf, ./app.db, ./b.conf, ./conf.d, ./data")
    assert set(yaml.safe_load(Path("out/docker-compose.yml").read_text())) == {
        *("name", "services", "networks")
    }
    stack(*DEPLOY, "-c", "out/docker-compose.yml", code=2)  # it lacks the files
    Path("out/docker-compose.yml").replace("compose.yml")
    assert stack(*DIFF) == ["stack shop: no changes"]


@pytest.mark.parametrize("is_directory", [True, False])
def test_a_hundred_unchanged_files_are_not_sent_and_cost_no_slow_digest(
    stack: Stack, monkeypatch: pytest.MonkeyPatch, is_directory: bool
) -> None:
    monkeypatch.setattr(hashlib, "scrypt", scrypt := Mock(side_effect=_quick_scrypt))
    for number in range(100):
        Path(f"conf.d/{number:02}").write_text(f"hush {number}")
    single = {f"s{s}": [f"./conf.d/{s}{n}:/{n}:ro" for n in range(10)] for s in range(10)}
    write({name: ["./conf.d:/conf:ro"] for name in single} if is_directory else single)
    stack(*DEPLOY)
    Path("conf.d/42").write_text("edited")
    assert len([line for line in stack(*DEPLOY) if line.startswith("Sending")]) == 1
    request, methods = EngineClient.request, set()

    def noting(client: EngineClient, method: str, *rest: Any, **more: Any) -> Any:
        methods.add(method)
        return request(client, method, *rest, **more)

    monkeypatch.setattr(EngineClient, "request", noting)
    file_versions._digest.cache_clear()
    scrypt.reset_mock()
    stack(*DEPLOY)
    assert (methods, scrypt.call_count) == ({"GET"}, 0)


def _quick_scrypt(content: bytes, *, salt: bytes, **_: int) -> bytes:
    return hashlib.md5(salt + content, usedforsecurity=False).digest()


def test_a_large_path_is_announced_and_one_beyond_the_limit_refused_at_its_line(
    stack: Stack,
) -> None:
    os.truncate("app.db", MOST_PATH_BYTES + 1)
    shown = stack(*DIFF, code=10)
    assert shown[:2] == [
        "+ volume shop_file-app.db: create",
        '    + ./app.db: "copied into it once"',
    ]
    os.truncate("app.db", 21 * 10**9)
    for options in (["--dry-run"], []):
        stack(*DEPLOY, *options, code=2)
        assert "compose.yml:1: services.app.volumes[2]: ./app.db has more than a dep" in stack.err
        assert "-c ./app.db | stack volume load shop_file-app.db --plain --node NODE" in stack.err
    assert stack("secret", "ls", "-q") == stack("service", "ls", "-q") == []


def test_a_deploy_token_that_is_refused_a_first_fill_is_told_the_way_out(
    stack: Stack, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(routes, "check_deployment", Mock(side_effect=PermissionDenied("no")))
    write({"web": MOUNTS["web"]})
    stack(*DEPLOY)
    (token,) = stack("token", "create", "ci", "--stack", "shop", "--expires", "1d")
    monkeypatch.setenv("STACK_TOKEN", token)
    write(MOUNTS)
    Path("data/PG_VERSION").touch()
    stack(*DEPLOY, code=2)
    assert "volumes[1]: ./data cannot be copied into volume shop_dir-data: no; if an" in stack.err
    assert len(stack("service", "ls", "-q")) == 1
    with Path("compose.yml").open("w") as file:  # it is said before anything is built
        yaml.safe_dump({"services": {"app": {"build": ".", "volumes": ["./data:/data"]}}}, file)
    stack(*DEPLOY, "--build", code=2)
    assert "if an administrator deploys the stack once" in stack.err
