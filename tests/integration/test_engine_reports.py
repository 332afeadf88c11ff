"""A real engine's reports on its disk and its registries have the forms that nodes read."""

from cluster.engine.disk_usage import read_usage, usage_path
from cluster.model.images.pull_registry import is_distrusted
from tests.integration.conftest import RealEngine


def test_the_use_of_the_disk_has_images_and_containers(engine: RealEngine) -> None:
    created = engine.api("POST", "/containers/create", {"Image": engine.image})
    usage = read_usage(engine.api("GET", usage_path("image", "container", "build-cache")))
    assert usage.images_bytes
    assert created["Id"] in [container["Id"] for container in usage.containers]


def test_the_range_of_loopback_decides_whether_the_registry_is_trusted(engine: RealEngine) -> None:
    info = engine.api("GET", "/info")
    assert not is_distrusted(info)
    info["RegistryConfig"]["InsecureRegistryCIDRs"].remove("127.0.0.0/8")  # as 29.10 may
    assert is_distrusted(info)
