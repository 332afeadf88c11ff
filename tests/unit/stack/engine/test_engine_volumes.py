"""A volume of a plain Docker Engine is not saved while a container can write to it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from stack.cli.main import run
from tests.unit.stack.engine_server import EngineServer, Json, serving


class EngineWithWriter(EngineServer):
    """A Docker Engine with the volume `shop_data`, to which a container writes."""

    def answer(self, method: str, path: str, query: dict[str, str], body: Json) -> Any:
        if path.endswith("/volumes/shop_data"):
            return {"Name": "shop_data"}
        if path.endswith("/containers/json"):
            mounts = [{"Name": "shop_data", "RW": True}]
            return [{"Id": "1", "Names": ["/shop-db-1"], "State": "running", "Mounts": mounts}]
        return super().answer(method, path, query, body)


@pytest.fixture
def host(tmp_path: Path) -> Iterator[str]:
    server = EngineWithWriter()
    server.is_swarm = True
    with serving(server, tmp_path) as url:
        yield url


def test_the_refusal_names_the_writer_and_leaves_no_archive(
    host: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    archive = tmp_path / "data.tar"
    assert run(["-H", host, "volume", "save", "shop_data", "-o", str(archive)]) == 1
    assert "docker stop shop-db-1" in capsys.readouterr().err
    assert not archive.exists()
