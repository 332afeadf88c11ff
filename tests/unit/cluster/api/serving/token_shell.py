"""A manager with its port for remote tokens, and a shell that uses it."""

import asyncio
import fcntl
import os
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from cluster.api.serving import token_port
from cluster.api.transport.tcp_endpoint import TcpEndpoint
from stack.cli.main import run
from stack.engine_api.well_known import TOKEN_PORT
from tests.unit.cluster.api.api_client import Client

# The port is fixed, so each process has loopback addresses of its own.
HOST, OTHER = (f"127.{n}.{os.getpid() >> 8 & 255}.{os.getpid() & 255}" for n in (74, 75))
DEPLOY = ("deploy", "--detach", "--resolve-image", "never")


@dataclass
class Shell:
    directory: Path
    capsys: pytest.CaptureFixture[str]
    err: str = ""

    async def stack(self, *arguments: str, token: str = "", code: int = 0) -> str:
        """Run a command with nothing but a token, or else as an administrator."""
        (file := self.directory / "token").write_text(token)
        way = f"--token-file={file}" if token else f"-Hunix://{self.directory}/stackd.sock"
        self.capsys.readouterr()
        found = await asyncio.to_thread(run, [way, *arguments])
        out, self.err = self.capsys.readouterr()
        assert found == code, self.err
        return out.strip()

    async def remote(self, *more: str, name: str = "ci", code: int = 0) -> str:
        options = ("--stack=shop", "--remote", *more, f"--address={HOST}")
        text = await self.stack("token", "create", name, *options, code=code)
        await port_is(is_open=not code)
        return text

    def write(self, text: str) -> None:
        (self.directory / "compose.yaml").write_text(text)


@pytest.fixture(autouse=True)
def port_alone() -> Iterator[None]:
    """Take turns with the other processes of `scripts/check`, which have inherited `HOST`."""
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.fixture
def api(with_engine: Client) -> Client:
    return with_engine


@pytest.fixture
def shell(
    port_alone: None,
    manager: Client,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> Shell:
    monkeypatch.setattr(token_port, "_ALL_ADDRESSES", TcpEndpoint(HOST, TOKEN_PORT))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/engine-that-builds.sock")
    monkeypatch.chdir(tmp_path)
    return Shell(tmp_path, capsys)


async def port_is(*, is_open: bool) -> None:
    async with asyncio.timeout(60):
        while True:
            with socket.socket() as probe:
                if (probe.connect_ex((HOST, TOKEN_PORT)) == 0) == is_open:
                    return
            await asyncio.sleep(0.02)
