"""Which tasks a node refuses for a volume with other options."""

from pathlib import Path
from typing import Any

import pytest

from cluster.agent.local_state import FILE_NAME
from cluster.errors import FailedPrecondition
from cluster.executor.volumes.node_volumes import check_volumes, compared_since_s
from stack.engine_api.well_known import NAMESPACE_LABEL, SERVICE_ID_LABEL


def asking(device: str) -> dict[str, Any]:
    options = {"DriverConfig": {"Options": {"device": device}}}
    mount = {"Type": "volume", "Source": "files", "VolumeOptions": options}
    return {"Labels": {SERVICE_ID_LABEL: "web"}, "HostConfig": {"Mounts": [mount]}}


class OneVolume:
    """An engine with a volume of the stack "shop", and containers that have asked for devices."""

    def __init__(self, year: int, *devices: str) -> None:
        self._year, self._devices = year, devices

    async def volume(self, _: str) -> dict[str, Any]:
        return {
            "Name": "files",
            "Driver": "local",
            "Options": {"device": "/old"},
            "Labels": {NAMESPACE_LABEL: "shop"},
            "CreatedAt": f"{self._year}-01-01T00:00:00Z",
        }

    async def list_containers(self, _: object) -> list[dict[str, str]]:
        return [{"Id": device} for device in self._devices]

    async def inspect(self, device: str) -> dict[str, Any]:
        return asking(device)


async def refusal(engine: Any, state_dir: Path, stack: str = "shop") -> str:
    try:
        await check_volumes(engine, asking("/new"), compared_since_s(state_dir), stack)
    except FailedPrecondition as error:
        return str(error)
    return ""


async def test_a_service_of_an_earlier_release_goes_on_without_a_container(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).touch()
    assert not await refusal(OneVolume(2001), tmp_path)
    assert not await refusal(OneVolume(2001, "/old", "/new"), tmp_path)
    assert await refusal(OneVolume(2001, "/old"), tmp_path)  # the request has changed
    assert await refusal(OneVolume(2200), tmp_path)  # made after the upgrade


async def test_a_new_node_compares_old_volumes_after_a_restart_too(tmp_path: Path) -> None:
    (tmp_path / "key").touch()
    assert await refusal(OneVolume(2001), tmp_path)
    (tmp_path / FILE_NAME).touch()
    assert await refusal(OneVolume(2001), tmp_path)


@pytest.mark.parametrize(
    ("stack", "text"),
    [("shop", "device '/old' instead of '/new'"), ("blog", "other options"), ("", "other options")],
)
async def test_only_its_own_stack_sees_the_options_of_a_volume(
    tmp_path: Path, stack: str, text: str
) -> None:
    assert f"on this node has {text}: " in await refusal(OneVolume(2001), tmp_path, stack)
