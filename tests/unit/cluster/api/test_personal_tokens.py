"""Personal tokens from end to end: the real commands, and a manager's API on loopback."""

import asyncio
import json
import os
import stat
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp
import pytest
from msgspec.structs import replace

from cluster.api.serving import request_handler
from cluster.commands.access.tokens import find_token
from cluster.errors import NotLeader
from stack.cli.main import run
from stack.console.remembered_manager import find_manager
from stack.engine_api.well_known import TOKEN_PORT
from tests.compat.memory_node import MemoryNode
from tests.support.all_routes import ROUTES
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.api.serving.token_shell import (
    DEPLOY,
    HOST,
    OTHER,
    Shell,
    api,
    port_alone,
    port_is,
    shell,
)

__all__ = ["api", "port_alone", "shell"]

LOGIN = ("team", "login", "--plain-file")
Laptop = Callable[..., Awaitable[str]]


@pytest.fixture
def laptop(shell: Shell, monkeypatch: pytest.MonkeyPatch) -> Laptop:
    """Runs commands that name no server, and returns all that they print."""
    monkeypatch.delenv("DOCKER_HOST")
    monkeypatch.setenv("DOCKER_CONFIG", str(shell.directory / "laptop"))

    async def stack(*arguments: str, token: str = "", code: int = 0) -> str:
        shell.capsys.readouterr()
        with monkeypatch.context() as patch:
            patch.setenv("STACK_TOKEN", token)
            found = await asyncio.to_thread(run, list(arguments))
        said = "".join(shell.capsys.readouterr())
        assert found == code, said
        return said

    return stack


async def add(shell: Shell, name: str, *options: str) -> str:
    text = await shell.stack("team", "add", name, *options, f"--address={HOST}")
    await port_is(is_open=True)
    return text


def header_of(text: str) -> dict[str, str]:
    return {"Authorization": f"Bearer {text.partition('.')[0]}"}


async def test_a_person_deploys_under_their_name_until_removed(
    shell: Shell, laptop: Laptop
) -> None:
    await add(shell, "other")  # keeps the port open
    text = await add(shell, "alice")
    assert "root on every node" in shell.err
    assert "personal, full access" in await shell.stack("audit", "--limit=1")
    assert "as alice, with full access" in await laptop(*LOGIN, token=text)
    assert stat.S_IMODE((shell.directory / "laptop/stackyard.json").stat().st_mode) == 0o600
    shell.write("services: {web: {image: i, privileged: true}}")
    await laptop(*DEPLOY, "shop")
    assert await shell.stack("history", "shop", "--format={{.Author}}") == "person alice"
    assert await shell.stack("audit", "--limit=1", "--format={{.Who}}") == "person alice"
    assert await shell.stack("team", "rm", "alice", "alcie", code=1) == "alice"
    assert "not in the team: alcie" in shell.err
    assert "rotated or removed" in await laptop("ls", code=1)


async def test_removing_a_person_names_the_tokens_that_they_have_seen(
    shell: Shell, local_node: MemoryNode
) -> None:
    alice = await add(shell, "alice")
    for name, token in (("made", alice), ("replaced", alice), ("rotated", ""), ("old", "")):
        await shell.stack("token", "create", name, "--stack=shop", token=token)
    await shell.stack("token", "rotate", "rotated", token=alice)
    await shell.stack("token", "rotate", "replaced")
    local_node.memory.put(replace(find_token(local_node.memory.view(), "old"), issued_by=""))
    assert "made person alice" in await shell.stack(
        "token", "ls", "--format={{.Name}} {{.IssuedBy}}"
    )
    await shell.stack("team", "rm", "alice")
    assert "`stack token rm made rotated`" in shell.err
    assert "it is not recorded who made the tokens old:" in shell.err
    await shell.stack("token", "rm", "made", "rotated")


async def test_a_person_is_removed_with_their_tokens_also_by_themselves(shell: Shell) -> None:
    alice = await add(shell, "alice")
    await shell.remote(name="other")
    await shell.stack("token", "create", "made", "--stack=shop", token=alice)
    assert await shell.stack("team", "rm", "--tokens", "alice", token=alice) == "alice"
    assert "Removed token made" in shell.err
    assert await shell.stack("token", "ls", "-q") == "other"


async def test_a_person_cannot_get_the_token_of_another_name(shell: Shell) -> None:
    alice = await add(shell, "alice")
    await add(shell, "bob")
    for command in ("team add carol", "team add carol --read-only", "token rotate bob"):
        await shell.stack(*command.split(), token=alice, code=1)
        assert "person alice may not create or rotate personal tokens" in shell.err
    await shell.stack("token", "create", "ci", "--stack=shop", token=alice)
    listed = await shell.stack("team", "ls", "--format={{.Name}} {{.Access}}")
    assert listed == "alice full\nbob full"


async def test_a_reader_is_refused_all_that_the_dashboard_does_not_read(
    shell: Shell, manager: Client
) -> None:
    headers = header_of(await add(shell, "bob", "--read-only"))
    assert "root" not in shell.err
    closed = [(one.method, one.pattern) for one in ROUTES.routes if one.dashboard != "look"]
    assert {("GET", "/swarm"), ("GET", "/swarm/unlockkey"), ("POST", "/stackyard/backup")} < {
        *closed
    }
    for method, pattern in [*closed, ("POST", "/build"), ("GET", "/images/json")]:
        url = "http://d" + pattern.replace("{", "").replace("}", "")
        async with manager.session.request(method, url, headers=headers) as response:
            assert response.status == 403, (method, pattern)


@pytest.mark.parametrize("options", [(), ("--read-only",)])
@pytest.mark.parametrize("cause", ["removed", "cut off"])
async def test_an_open_connection_ends(
    shell: Shell,
    manager: Client,
    local_node: MemoryNode,
    monkeypatch: pytest.MonkeyPatch,
    options: tuple[str, ...],
    cause: str,
) -> None:
    async def no_leader() -> None:
        raise NotLeader("no leader")

    monkeypatch.setattr(request_handler, "_TOKEN_CHECK_INTERVAL_S", 0.01)
    headers = header_of(await add(shell, "alice", *options))
    async with manager.session.get("http://d/events", headers=headers) as events:
        assert events.status == 200
        if cause == "removed":
            await shell.stack("team", "rm", "alice")
        else:
            monkeypatch.setattr(local_node, "ensure_current", no_leader)
        with pytest.raises(aiohttp.ClientPayloadError):
            await asyncio.wait_for(events.read(), 60)


async def test_a_manager_that_the_token_does_not_name_is_used(shell: Shell, laptop: Laptop) -> None:
    text = await add(shell, "alice")
    await laptop(*LOGIN, token=text)
    file = shell.directory / "laptop/stackyard.json"
    stored = json.loads(file.read_text())
    stored["token"] = text.replace(HOST, OTHER)
    stored["managers"] = {"new": stored["host"]}
    stored["host"] = stored["host"].replace(HOST, OTHER)
    file.write_text(json.dumps(stored))
    assert f"going on with tcp://{HOST}" in await laptop("ls")
    assert "going on with" not in await laptop("ls")


async def test_a_login_needs_a_whole_personal_token(shell: Shell, laptop: Laptop) -> None:
    text = await shell.remote()
    assert "this is a deploy token" in await laptop(*LOGIN, token=text, code=2)
    said = await laptop(*LOGIN, token=text.partition(".")[0], code=2)
    assert "the whole line" in said
    assert not Path(shell.directory, "laptop").exists()
    await shell.stack("team", "rm", "ci", code=1)
    assert await shell.stack("token", "ls", "--format={{.Name}}") == "ci"


@pytest.mark.parametrize("name", ["a b", "$(id)", "a\nb", "../a"])
async def test_a_name_is_one_plain_word(shell: Shell, name: str) -> None:
    await shell.stack("team", "add", name, code=1)
    assert "use at most 63 of" in shell.err


@pytest.mark.parametrize(
    "more", [{"Stacks": ["shop"]}, {"Allow": ["personal", "exec"]}, {"Previews": {}}]
)
async def test_limits_that_would_not_hold_are_refused(manager: Client, more: object) -> None:
    assert isinstance(more, dict)
    request = {"Name": "alice", "Allow": ["personal"], **more}
    status, said = await manager("POST", "/stackyard/tokens/create", request)
    assert status == 400
    assert "for the whole cluster" in said["message"]


HELPER = """#!/bin/sh
case $1 in
store) cat >"$0.kept" ;;
get) cat "$0.kept" 2>/dev/null || { echo credentials not found; exit 1; } ;;
erase) rm "$0.kept" ;;
esac
"""


async def test_the_token_goes_to_a_credential_helper_and_not_to_disk_unasked(
    shell: Shell, laptop: Laptop, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = await add(shell, "alice")
    directory = shell.directory / "laptop"
    assert "--plain-file" in await laptop("team", "login", token=text, code=2)
    directory.mkdir()
    (directory / "config.json").write_text('{"credsStore": "test"}')
    assert "docker-credential-test" in await laptop("team", "login", token=text, code=1)
    assert not (directory / "stackyard.json").exists()

    helper = shell.directory / "docker-credential-test"
    helper.write_text(HELPER)
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{shell.directory}:{os.environ['PATH']}")
    await laptop("team", "login", token=text)
    assert "alice" in await laptop("team", "ls")
    assert "stk_" not in (directory / "stackyard.json").read_text()
    assert "Logged out" in await laptop("team", "logout")
    assert not helper.with_suffix(".kept").exists()
    assert not (directory / "stackyard.json").exists()


async def test_a_person_gets_the_dashboard_on_the_port_for_tokens(shell: Shell) -> None:
    headers = header_of(await add(shell, "bob", "--read-only"))
    url = f"https://{HOST}:{TOKEN_PORT}/ui/"
    async with aiohttp.ClientSession() as session:
        async with session.get(url, headers=headers, ssl=False) as page:
            assert (page.status, page.content_type) == (200, "text/html")
        async with session.get(url, ssl=False) as refusal:
            assert refusal.status == 401


async def test_a_logout_deletes_the_token_while_another_context_is_current(
    shell: Shell, laptop: Laptop
) -> None:
    await laptop(*LOGIN, token=await add(shell, "alice"))
    directory = shell.directory / "laptop"
    (directory / "config.json").write_text('{"currentContext": "other"}')
    said = await laptop("team", "logout")
    assert not (directory / "stackyard.json").exists()
    assert "Logged out" in said


@pytest.mark.parametrize("options", [(), ("--read-only",)])
async def test_the_cluster_of_a_login_is_found_to_work(
    shell: Shell, laptop: Laptop, options: tuple[str, ...]
) -> None:
    """Otherwise the rehearsal of a restore would take the place of that cluster."""
    await laptop(*LOGIN, token=await add(shell, "alice", *options))
    assert await asyncio.to_thread(find_manager) == f"tcp://{HOST}:{TOKEN_PORT}"
