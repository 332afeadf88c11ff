"""What is logged of HTTP errors: never what a client has sent."""

import asyncio
from pathlib import Path

import pytest

from cluster.api.serving.server import http_logger
from tests.unit.cluster.api.api_client import Client

HEAD = b"POST /secrets/create HTTP/1.1\r\nHost: d\r\n"


@pytest.mark.parametrize(
    "sent",
    [
        HEAD + b"X-Registry-Auth: hush\0\r\n\r\n",
        HEAD + b"Transfer-Encoding: chunked\r\n\r\n3\r\nhush hush\r\n0\r\n\r\n",
    ],
)
async def test_invalid_http_is_not_logged(
    manager: Client,
    tmp_path: Path,
    sent: bytes,
    caplog: pytest.LogCaptureFixture,
    capsys: pytest.CaptureFixture[str],
) -> None:
    assert (await manager("GET", "/services"))[0] == 200
    reader, writer = await asyncio.open_unix_connection(str(tmp_path / "stackd.sock"))
    writer.write(sent)
    assert (await reader.read()).startswith(b"HTTP/1.0 400 Bad Request")
    writer.close()
    output = capsys.readouterr()
    assert "hush" not in output.out + output.err + caplog.text
    assert "invalid HTTP from a client" in output.err


def test_errors_inside_the_http_library_are_logged(capsys: pytest.CaptureFixture[str]) -> None:
    try:
        raise ValueError("a fault")
    except ValueError as error:
        http_logger().exception("Unhandled exception", exc_info=error)
    output = capsys.readouterr().err
    assert "HTTP server failed" in output
    assert "ValueError: a fault" in output
