import asyncio
from pathlib import Path

import pytest

from cluster.engine.errors import EngineFailure
from cluster.errors import NotFound, Unavailable
from cluster.executor.images.image_pulls import NoRoom
from cluster.executor.images.task_images import FILE_NAME, Images, PulledImages
from cluster.model.ids import ServiceId
from cluster.model.images.image_origin import ImageOrigin
from cluster.model.images.registry_login import RegistryAuth
from cluster.model.messages.node_images import ImagesOrder
from cluster.runtime.extension_point import ExtensionPoint


class Puller:
    """The part of the engine that images need."""

    def __init__(self, error: Exception | None = None) -> None:
        self.pulls = self.cleanups = 0
        self.auths: list[str | None] = []
        self.error = error
        self.origin: ImageOrigin | None = None
        self.pulled: ImageOrigin | None = None  # what is here after the next pull

    async def origin_source(self) -> str:
        return "nothing" if self.origin and self.origin.repositories is None else "digests"

    async def image_origin(self, image: str) -> ImageOrigin | None:
        del image
        return self.origin

    async def remove_unfinished_pulls(self) -> None:
        self.cleanups += 1

    async def pull(self, image: str, encoded_auth: str | None) -> None:
        self.pulls += 1
        self.auths.append(encoded_auth)
        await asyncio.sleep(0)
        if self.error is not None:
            raise self.error
        self.origin = self.pulled or self.origin


@pytest.fixture
def pulled(tmp_path: Path) -> PulledImages:
    return PulledImages(tmp_path)


FROM_ITS_REGISTRY = ImageOrigin("sha256:1", frozenset({"app"}))
WEB = ServiceId("web")


async def test_tasks_that_need_the_same_image_share_one_pull(pulled: PulledImages) -> None:
    puller = Puller()
    images = Images(puller, pulled)  # type: ignore[arg-type]
    async with asyncio.TaskGroup() as group:
        for _ in range(5):
            group.create_task(images.pull("app:1", None))
    assert puller.pulls == 1
    await images.pull("app:1", None)  # it was removed from the engine since
    assert puller.pulls == 2


async def test_a_failed_pull_names_image_and_reason(pulled: PulledImages) -> None:
    images = Images(Puller(EngineFailure("no such host")), pulled)  # type: ignore[arg-type]
    with pytest.raises(NotFound, match=r"^No such image: app:1 \(pull failed: no such host\)$"):
        await images.pull("app:1", None)


async def test_an_absent_engine_does_not_mean_a_missing_image(pulled: PulledImages) -> None:
    images = Images(Puller(Unavailable("away")), pulled)  # type: ignore[arg-type]
    with pytest.raises(Unavailable):
        await images.pull("app:1", None)


async def test_a_pull_is_not_shared_among_different_credentials(pulled: PulledImages) -> None:
    puller = Puller()
    images = Images(puller, pulled)  # type: ignore[arg-type]
    async with asyncio.TaskGroup() as group:
        for auth in (None, RegistryAuth(encoded="YQ"), RegistryAuth(encoded="YQ")):
            group.create_task(images.pull("app:1", auth))
    assert puller.auths == [None, "YQ"]


async def test_a_tag_is_refreshed_once_for_each_version_of_a_service(pulled: PulledImages) -> None:
    puller, web = Puller(), WEB
    images = Images(puller, pulled)  # type: ignore[arg-type]
    await images.refresh(
        "app:1", None, web, 1
    )  # not on this node: it is pulled when a task needs it
    puller.origin = FROM_ITS_REGISTRY
    async with asyncio.TaskGroup() as group:
        for version in (1, 2, 2, 2):
            group.create_task(images.refresh("app:1", None, web, version))
    assert puller.pulls == 1
    await images.refresh("app:1@sha256:1", None, web, 3)
    await images.refresh("0" * 64, None, web, 3)
    assert puller.pulls == 1
    await images.refresh("app:1", None, web, 3)
    assert puller.pulls == 2


async def test_the_tag_of_a_database_is_refreshed_for_no_service(pulled: PulledImages) -> None:
    puller = Puller()
    puller.origin = ImageOrigin("sha256:1", frozenset({"postgres"}))
    images = Images(puller, pulled)  # type: ignore[arg-type]
    await images.refresh("postgres:16", None, WEB, 1)
    await images.pull_ahead(ImagesOrder(id="1", pull=("postgres:16",)))
    assert puller.pulls == 0


async def test_the_local_image_is_used_while_its_registry_is_away(pulled: PulledImages) -> None:
    puller = Puller(EngineFailure("no such host"))
    puller.origin = FROM_ITS_REGISTRY
    images = Images(puller, pulled)  # type: ignore[arg-type]
    await images.refresh("app:1", None, WEB, 1)
    assert puller.pulls == 1


@pytest.mark.parametrize("repositories", [frozenset(), frozenset({"mirror/app"}), None])
async def test_an_image_without_a_known_registry_is_never_refreshed(
    pulled: PulledImages, repositories: frozenset[str] | None
) -> None:
    puller = Puller()
    puller.origin = ImageOrigin("sha256:1", repositories)
    images = Images(puller, pulled)  # type: ignore[arg-type]
    for version in range(3):
        await images.refresh("app:1", None, WEB, version)
    assert puller.pulls == 0


async def test_an_image_pulled_by_this_node_is_refreshed_if_the_engine_names_no_registry(
    pulled: PulledImages, tmp_path: Path
) -> None:
    puller = Puller()
    puller.pulled = ImageOrigin("sha256:1", None)
    await Images(puller, pulled).pull("app:1", None)  # type: ignore[arg-type]
    images = Images(puller, PulledImages(tmp_path))  # type: ignore[arg-type]  # started again
    puller.pulled = ImageOrigin("sha256:2", None)
    await images.refresh("app:1", None, WEB, 1)
    await images.refresh("app:1", None, WEB, 2)
    assert puller.pulls == 3
    puller.origin = ImageOrigin("sha256:3", None)  # a user has built another one
    await images.refresh("app:1", None, WEB, 3)
    assert puller.pulls == 3


async def test_unreadable_or_unwritable_records_cause_no_error(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_text("[")
    puller = Puller()
    puller.pulled = ImageOrigin("sha256:1", None)
    images = Images(puller, PulledImages(tmp_path))  # type: ignore[arg-type]
    await images.pull("app:1", None)
    assert PulledImages(tmp_path).has("app:1", "sha256:1")
    images = Images(puller, PulledImages(tmp_path / "gone"))  # type: ignore[arg-type]
    await images.pull("app:1", None)


async def test_the_oldest_records_are_dropped(
    pulled: PulledImages, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.executor.images.task_images.MAX_RECORDS", 10)
    for number in range(11):
        await pulled.add(f"app:{number}", "sha256:1")
    assert not pulled.has("app:0", "sha256:1")
    assert pulled.has("app:1", "sha256:1")


async def test_a_newer_image_that_does_not_fit_fails_one_task(
    pulled: PulledImages, tmp_path: Path
) -> None:
    puller = Puller(EngineFailure("write /x: no space left on device"))
    puller.origin = FROM_ITS_REGISTRY
    images = Images(puller, pulled, directories=lambda: [str(tmp_path)])  # type: ignore[arg-type]
    with pytest.raises(NoRoom, match=f"no room for image app:1: the disk of {tmp_path}"):
        await images.refresh("app:1", None, WEB, 1)
    attempts = puller.pulls  # there is a second one if another process has freed room meanwhile
    assert attempts in {1, 2}
    await images.refresh("app:1", None, WEB, 1)  # a restart takes the image that is here
    assert (puller.pulls, puller.cleanups) == (attempts, attempts)


class Managers:
    """Managers that have every image, once they respond."""

    login = "of the node"
    is_slow = True

    def name_of(self, image: str) -> str:
        return f"localhost/{image}"

    async def has(self, _: str) -> bool:
        if self.is_slow:
            raise Unavailable("manager m1 did not respond in time")
        return True


async def test_no_registry_is_asked_in_place_of_a_slow_manager(pulled: PulledImages) -> None:
    puller, managers = Puller(), Managers()
    images = Images(puller, pulled, ExtensionPoint(managers))  # type: ignore[arg-type]
    with pytest.raises(Unavailable, match=r"cannot ask the managers .* m1 did not respond"):
        await images.pull("app@sha256:1", None)
    managers.is_slow = False
    puller.error = EngineFailure("received unexpected HTTP status: 503 Service Unavailable")
    with pytest.raises(Unavailable, match="cannot get it from the managers"):
        await images.pull("app@sha256:1", None)
    puller.error = None
    assert await images.pull("app@sha256:1", None) == "localhost/app@sha256:1"
    assert set(puller.auths) == {managers.login}


async def test_the_name_of_a_pushed_image_is_known_until_a_pull_fails(pulled: PulledImages) -> None:
    puller, managers = Puller(), Managers()
    images = Images(puller, pulled, ExtensionPoint(managers))  # type: ignore[arg-type]
    assert images.likely_name("app@sha256:1") == "app@sha256:1"
    managers.is_slow = False
    await images.pull("app@sha256:1", None)
    assert images.likely_name("app@sha256:1") == "localhost/app@sha256:1"
    managers.is_slow = True
    with pytest.raises(Unavailable):
        await images.pull("app@sha256:1", None)
    assert images.likely_name("app@sha256:1") == "app@sha256:1"


async def test_a_platform_that_the_managers_lack_comes_from_the_registry(
    pulled: PulledImages,
) -> None:
    class OtherPlatform(Puller):
        async def pull(self, image: str, encoded_auth: str | None) -> None:
            if image.startswith("localhost/"):
                raise EngineFailure("manifest unknown")
            await super().pull(image, encoded_auth)

    puller, managers = OtherPlatform(), Managers()
    managers.is_slow = False
    images = Images(puller, pulled, ExtensionPoint(managers))  # type: ignore[arg-type]
    assert await images.pull("app@sha256:1", None) == "app@sha256:1"
    puller.error = EngineFailure("unauthorized")
    with pytest.raises(NotFound, match="from the managers: manifest unknown"):
        await images.pull("app@sha256:1", None)
