"""Remote tokens from end to end: the real commands, and a manager's API on loopback."""

import asyncio
import re
import socket
import ssl
from pathlib import Path

import aiohttp
import pytest

from cluster.api.serving import request_handler, token_port
from cluster.commands.access.tokens import remote_key
from cluster.errors import NotLeader
from cluster.rpc.connection_limit import ConnectionLimit
from stack.engine.endpoint import find_endpoint
from stack.engine.raw_stream import open_stream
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
from tools.support.certificates import TestAuthority

__all__ = ["api", "port_alone", "shell"]
PROJECT = """
services:
  web:
    image: i
    x-stack: {http: "shop.test:80"}
    networks: [default, shared]
    secrets: [pass]
    devices: [/dev/fuse]
    pre_start: [{command: [migrate], privileged: true}]
networks: {shared: {external: true}}
secrets: {pass: {environment: ONLY_IN_THE_PIPELINE}}
"""


async def test_the_text_alone_deploys_its_stack_and_no_other(shell: Shell) -> None:
    text = await shell.remote()
    assert re.fullmatch(r"[\w.:@+-]+", text), "GitLab masks only these characters"
    assert "listen on TCP port 2372" in shell.err
    assert "ufw allow 2372/tcp" in shell.err
    shell.write("services: {web: {image: i}}")
    assert "shop_web" in await shell.stack(*DEPLOY, "shop", token=text)
    await shell.stack(*DEPLOY, "blog", token=text, code=1)
    assert "may only deploy shop" in shell.err


async def test_a_client_with_tls_1_2_is_told_that_its_version_is_too_old(shell: Shell) -> None:
    await shell.remote()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError, match="PROTOCOL_VERSION"):
        await asyncio.open_connection(HOST, TOKEN_PORT, ssl=context)


async def test_the_port_and_its_key_last_as_long_as_any_remote_token(shell: Shell) -> None:
    await shell.stack("token", "create", "local", "--stack=shop")
    await port_is(is_open=False)
    first, second = await shell.remote(), await shell.remote(name="second")
    rotated = await shell.stack("token", "rotate", "ci")
    assert len({text.partition(".")[2] for text in (first, second, rotated)}) == 1
    await shell.stack("ls", token=rotated)
    await shell.stack("ls", token=first, code=1)
    assert "rotated or removed" in shell.err
    assert "firewalls" not in shell.err
    await shell.stack("token", "rm", "ci")
    await shell.stack("ls", token=second)
    await shell.stack("token", "rm", "second")
    await port_is(is_open=False)
    fresh = await shell.remote()
    assert fresh.partition(".")[2] != first.partition(".")[2]
    await shell.stack("ls", token=fresh)


async def test_a_node_that_is_no_manager_any_more_closes_the_port(
    shell: Shell, manager: Client
) -> None:
    await shell.remote()
    await manager("POST", "/swarm/leave?force=1")
    await port_is(is_open=False)


async def test_a_manager_that_is_off_or_frozen_is_passed_over(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("stack.console.remembered_manager._CONNECT_TIMEOUT_S", 3)
    text = await shell.remote(f"--address={OTHER}")
    await shell.stack("ls", token=text)
    assert f"refused; going on with tcp://{HOST}:2372" in shell.err
    with socket.create_server((OTHER, TOKEN_PORT)):
        await shell.stack("ls", token=text)
    assert "timed out; going on" in shell.err


async def test_a_port_that_is_taken_is_reported_and_opened_later(shell: Shell) -> None:
    async with await asyncio.start_server(lambda _, writer: writer.close(), HOST, TOKEN_PORT):
        text = await shell.remote()
    assert "the token does not work from here yet" in shell.err
    await port_is(is_open=True)
    await shell.stack("ls", token=text)


async def test_a_server_with_another_key_gets_no_request(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    wrong = re.sub(r"\.\w+@", f".{'0' * 64}@", await shell.remote())
    seen: list[object] = []
    monkeypatch.setattr(request_handler, "token_of", seen.append)
    await shell.stack("ls", token=wrong, code=1)
    assert "the token was not sent" in shell.err
    with pytest.raises(OSError, match="fingerprint"):  # as for `stack exec`
        await asyncio.to_thread(open_stream, find_endpoint(None, {"STACK_TOKEN": wrong}))
    assert not seen


async def test_the_port_serves_nothing_without_a_remote_token(shell: Shell, tmp_path: Path) -> None:
    remote = (await shell.remote()).partition(".")[0]
    local = await shell.stack("token", "create", "local", "--stack=shop")
    files = TestAuthority().fill(tmp_path / "client")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.load_cert_chain(files / "cert.pem", files / "key.pem")
    async with aiohttp.ClientSession(f"https://{HOST}:{TOKEN_PORT}") as session:

        async def status(method: str, path: str, **headers: str) -> int:
            async with session.request(method, path, headers=headers, ssl=context) as response:
                return response.status

        assert await status("GET", "/stacks", Authorization=f"Bearer {remote}") == 200
        assert await status("GET", "/stacks", Authorization=f"Bearer {local}") == 401
        assert await status("POST", "/session", Connection="Upgrade", Upgrade="h2c") == 401
        requests = [(one.method, re.sub(r"{\w+}", "own", one.pattern)) for one in ROUTES.routes]
        requests += [("GET", "/ui/"), ("POST", "/ui/session"), ("DELETE", "/ui/session")]
        async with asyncio.TaskGroup() as group:  # at once, as repeated failures are delayed
            responses = [group.create_task(status(*one)) for one in requests]
    assert {one.result() for one in responses} == {401}


async def test_the_port_limits_clients_that_have_not_authenticated(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = await shell.remote()
    monkeypatch.setattr(ConnectionLimit, "admit", lambda *_: None)  # as when it is reached
    await shell.stack("ls", token=text, code=1)
    assert "cannot connect" in shell.err


async def test_a_manager_without_a_leader_names_no_nodes_to_strangers(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(_: MemoryNode) -> None:
        raise NotLeader("no leader; not reached: canary")

    guessed = "stk_a_b." + (await shell.remote()).partition(".")[2]
    monkeypatch.setattr(MemoryNode, "ensure_current", fail)
    await shell.stack("ls", token=guessed, code=1)
    assert "no leader" in shell.err
    assert "canary" not in shell.err


async def test_no_listing_has_the_key(shell: Shell, local_node: MemoryNode) -> None:
    await shell.remote()
    key = remote_key(local_node.replica().view())
    assert key is not None
    listed = await shell.stack("token", "ls", "--format=json")
    audited = await shell.stack("audit", "--format=json")
    assert key.key_pem.splitlines()[1] not in f"{listed}{audited}{key!r}"


async def test_a_compose_file_decides_what_is_granted(
    shell: Shell, manager: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    await manager("POST", "/networks/create", {"Name": "shared", "Driver": "overlay"})
    shell.write(PROJECT)
    text = await shell.remote("-c", "compose.yaml")
    granted = "--allow devices --allow http=shop.test --allow privileged --network shared"
    assert f"Granted: --stack shop {granted}\n" in shell.err
    assert "warning: --allow privileged gives root access" in shell.err
    assert "a token cannot use" not in shell.err
    monkeypatch.setenv("ONLY_IN_THE_PIPELINE", "word")
    project = re.sub(".*pre_start.*", "", PROJECT)  # the node in memory runs no hooks
    shell.write(project)
    await shell.stack(*DEPLOY, "shop", token=text)
    shell.write(project.replace("shop.test", "bank.test"))
    await shell.stack(*DEPLOY, "shop", token=text, code=1)
    assert "--allow http=bank.test" in shell.err


async def test_a_retired_proxy_gives_a_token_no_root_access(shell: Shell) -> None:
    await shell.remote()
    proxy = "{image: traefik, volumes: ['/var/run/docker.sock:/var/run/docker.sock']}"
    shell.write(f"services: {{web: {{image: i}}, proxy: {proxy}}}")
    override = Path.cwd() / "compose.stackyard.yaml"
    override.write_text("services: {proxy: {profiles: [replaced-proxy]}}")
    grant = ("token", "grant", "ci", "-c", "compose.yaml")
    await shell.stack(*grant, code=2)
    assert f"add -c {override}," in shell.err
    assert await shell.stack(*grant, "-c", str(override)) == "Granted: --stack shop"


async def test_a_token_gets_more_rights_and_keeps_its_text(shell: Shell) -> None:
    text = await shell.remote()
    shell.write("services: {web: {image: i, devices: [/dev/fuse]}}")
    await shell.stack(*DEPLOY, "shop", token=text, code=1)
    await shell.stack("token", "grant", "ci", "--allow=devices", token=text, code=1)
    granted = await shell.stack("token", "grant", "ci", "--stack=blog", "-c", "compose.yaml")
    assert granted == "Granted: --stack shop --stack blog --allow devices"
    assert "warning: --allow devices gives root access" in shell.err
    assert "granted stack blog, devices" in await shell.stack("audit", "--limit=1")
    await shell.stack(*DEPLOY, "blog", token=text)


@pytest.mark.parametrize(
    ("kind", "grant"),
    [
        ({"ReadOnly": True}, {"Stacks": ["shop"]}),
        ({"Allow": ["personal"]}, {"Stacks": ["shop"]}),
        ({"Stacks": ["shop"]}, {"Allow": ["personal"]}),
        ({"Stacks": ["shop"]}, {"Allow": ["read-only"]}),
        ({"Stacks": ["pr-*"], "Previews": {}}, {"Allow": ["volumes"]}),
        ({"Stacks": ["pr-*"], "Previews": {}}, {"Networks": ["shared"]}),
    ],
)
async def test_a_grant_does_not_change_the_kind_of_a_token(
    manager: Client, kind: dict[str, object], grant: dict[str, object]
) -> None:
    assert (await manager("POST", "/stackyard/tokens/create", {"Name": "ci", **kind}))[0] == 201
    assert (await manager("POST", "/stackyard/tokens/ci/grant", grant))[0] == 400


async def test_project_files_need_no_grant_and_foreign_secrets_are_named(shell: Shell) -> None:
    web = "{image: i, volumes: [./data:/data], secrets: [key]}"
    shell.write(f"services: {{web: {web}}}\nsecrets: {{key: {{external: true}}}}")
    await shell.stack("token", "create", "ci", "--stack=shop", "-c", "compose.yaml")
    assert "Granted: --stack shop\n" in shell.err
    assert "secrets.key: a token cannot use it" in shell.err


async def test_the_port_is_either_published_or_for_tokens(shell: Shell) -> None:
    local = await shell.stack("token", "create", "local", "--stack=shop")
    shell.write("services: {web: {image: i, ports: ['2372:80']}}")
    await shell.stack(f"-Hunix://{shell.directory}/stackd.sock", *DEPLOY, "shop", token=local)
    await shell.remote(code=1)
    assert "service shop_web publishes port 2372" in shell.err
    await shell.stack("service", "rm", "shop_web")
    await shell.stack(*DEPLOY, "shop", token=await shell.remote(), code=1)
    assert "which is reserved for remote tokens" in shell.err


@pytest.mark.parametrize("address", ["a+b", "host:2372", "https://host", "a..b", "", "[::1]"])
async def test_an_invalid_address_leaves_no_token(shell: Shell, address: str) -> None:
    await shell.remote(f"--address={address}", code=1)
    assert "use a name or IP address without a port" in shell.err
    assert not await shell.stack("token", "ls", "-q")


@pytest.mark.parametrize("end", [".abc@h", f".{'0' * 64}", f".{'0' * 64}@h+"])
async def test_a_damaged_text_is_refused_and_not_shown(shell: Shell, end: str) -> None:
    await shell.stack("ls", token=f"stk_a_canary{end}", code=2)
    assert "invalid deploy token" in shell.err
    assert "canary" not in shell.err


async def test_a_port_that_is_given_up_while_it_opens_does_not_stay_open(
    shell: Shell, local_node: MemoryNode
) -> None:
    await shell.remote()
    key = remote_key(local_node.replica().view())
    await shell.stack("token", "rm", "ci")
    await port_is(is_open=False)

    def is_open() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, TOKEN_PORT)) == 0

    async with asyncio.TaskGroup() as group:
        opening = group.create_task(token_port._listen(key, lambda _: asyncio.Protocol))
        while not is_open():
            await asyncio.sleep(0)
        opening.cancel()
    assert not is_open()
