"""What the engine lists, asked of a server that answers as Engine 20.10 and 28 do."""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

from cluster.errors import Unavailable
from cluster.network.engine_listing import Listing, engine_listing

NETWORKS = [{"Id": f"id{n}", "Name": f"shop_{n}", "Driver": "stackyard"} for n in ("front", "back")]


def container(state: str, network: str, endpoint: str = "") -> dict[str, Any]:
    """One as listed: without IDs of network and endpoint until it has started once."""
    network_id = "" if state == "created" else f"id{network.removeprefix('shop_')}"
    places = {network: {"NetworkID": network_id, "EndpointID": endpoint}}
    return {"Id": "c", "State": state, "NetworkSettings": {"Networks": places}}


async def listing(directory: Path, *containers: dict[str, Any]) -> Listing:
    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        line = (await reader.readuntil(b"\r\n\r\n")).decode()
        body = json.dumps(containers if "/containers/json" in line else NETWORKS)
        writer.write(f"HTTP/1.0 200 OK\r\n\r\n{body}".encode())
        writer.close()
        await writer.wait_closed()

    async with await asyncio.start_unix_server(answer, directory / "engine.sock"):
        return await engine_listing(directory / "engine.sock")


async def test_endpoints_that_the_engine_does_not_list_are_missing(tmp_path: Path) -> None:
    listed = await listing(tmp_path, container("running", "shop_front", "e1"))
    known = {"e1": "idfront", "e2": "idfront", "e3": "idback"}
    lacking = listed.lacks(known, frozenset({"idfront", "idold"}))
    assert (lacking.endpoints, lacking.networks) == ({"e2", "e3"}, {"idold"})


async def test_a_starting_container_keeps_its_endpoint(tmp_path: Path) -> None:
    listed = await listing(
        tmp_path, container("created", "shop_front"), container("exited", "shop_back")
    )
    lacking = listed.lacks({"e1": "idfront", "e2": "idback"}, frozenset())
    assert lacking.endpoints == {"e2"}


@pytest.mark.parametrize(
    ("response", "message"),
    [
        (b"", "cannot reach the local Docker Engine at .*: it closed the connection"),
        (b'HTTP/1.0 500 X\r\n\r\n{"message":"layer does not exist"}', ": layer does not exist$"),
        (b"HTTP/1.0 502 X\r\n\r\n", "returned HTTP status 502"),
        (b"HTTP/1.0 200 OK\r\n\r\n{}", r"/networks: Expected `array`"),
    ],
)
async def test_an_engine_that_lists_nothing_is_unavailable(
    tmp_path: Path, response: bytes, message: str
) -> None:
    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(response)
        writer.close()
        await writer.wait_closed()

    async with await asyncio.start_unix_server(respond, tmp_path / "engine.sock"):
        with pytest.raises(Unavailable, match=message):
            await engine_listing(tmp_path / "engine.sock")
