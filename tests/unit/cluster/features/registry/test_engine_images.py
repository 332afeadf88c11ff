"""A node's cleanup spares the images that the leader or a container needs."""

from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from cluster.engine.engine import Engine
from cluster.features.registry.cleanup.engine_images import EngineImages
from cluster.features.registry.cleanup.records import BroughtRecords
from cluster.features.registry.cleanup.rules import PULLS_SPARED_NS, Pressure
from cluster.model.ids import ClusterId
from cluster.model.messages.node_images import BroughtImage, CleanupAnswer, CleanupQuestion
from cluster.model.units import Timestamp

IMAGES = ("unneeded", "needed", "pullable", "running", "pulled-again")


@pytest.mark.parametrize("pressure", PULLS_SPARED_NS)
async def test_only_images_that_nothing_needs_are_removed(
    tmp_path: Path, pressure: Pressure
) -> None:
    now = Timestamp(max(PULLS_SPARED_NS.values()))
    records = BroughtRecords(tmp_path)
    for image in IMAGES:
        records.add_image(image, BroughtImage(at=Timestamp(0)))
    engine = AsyncMock(Engine)
    engine.root_directory.return_value = tmp_path
    engine.list_images.return_value = [{"Id": image} for image in IMAGES]
    engine.list_containers.return_value = [{"Id": "c", "ImageID": "running", "State": "running"}]

    async def ask(question: CleanupQuestion) -> CleanupAnswer:
        assert question.images == set(IMAGES)
        records.add_image("pulled-again", BroughtImage(at=now))
        return CleanupAnswer(
            needed=frozenset({"needed", "pullable"}), pullable=frozenset({"pullable"})
        )

    await EngineImages(engine, records, ask, ClusterId("c"), Mock(now=lambda: now)).clean(pressure)
    removed = [call.args[0] for call in engine.remove_image.await_args_list]
    assert removed == (["unneeded", "pullable"] if pressure == "full" else ["unneeded"])
