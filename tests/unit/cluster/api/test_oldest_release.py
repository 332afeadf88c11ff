"""The client and stackd name their releases, and stackd refuses a client that is too old."""

import asyncio
from pathlib import Path

import aiohttp
import pytest

from stack.engine.connection import Connection
from stack.engine_api.releases import RELEASE_HEADER
from stack.version import VERSION, package_version
from tests.unit.cluster.api.api_client import Client


@pytest.mark.parametrize(
    ("agent", "status"),
    [
        (f"stackyard/{VERSION}", 200),
        ("stackyard/0.7.0", 200),
        ("stackyard", 200),
        ("Docker-Client/0.1.0 (linux)", 200),
        ("stackyard/0.6.0", 400),
    ],
)
@pytest.mark.usefixtures("manager")
async def test_only_a_client_that_names_an_older_release_is_refused(
    tmp_path: Path, agent: str, status: int
) -> None:
    connector = aiohttp.UnixConnector(str(tmp_path / "stackd.sock"))
    async with aiohttp.ClientSession(connector=connector) as session:
        response = await session.get("http://stack/nodes", headers={"User-Agent": agent})
        assert response.status == status
        assert response.headers[RELEASE_HEADER] == package_version()
        assert (f"install {package_version()}" in await response.text()) == (status == 400)


async def test_the_client_sends_its_version_and_needs_no_further_request(
    manager: Client, tmp_path: Path
) -> None:
    with Connection.at(f"unix://{tmp_path}/stackd.sock") as connection:
        assert connection.endpoint.headers["User-Agent"] == f"stackyard/{VERSION}"
        # This node has no engine, so a question for its /version would fail.
        cluster = await asyncio.to_thread(connection.request, "GET", "/swarm")
    assert cluster == (await manager("GET", "/swarm"))[1]
