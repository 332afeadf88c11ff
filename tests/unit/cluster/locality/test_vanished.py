"""A volume that vanishes from its node's engine is not replaced by an empty one."""

import pytest
from msgspec.structs import replace

from cluster.dispatcher.assignments import Assignments
from cluster.features.volumes.convert import volumes_json
from cluster.locality.homes import (
    forget_home,
    hold_volume,
    homes_of,
    release_volume,
    report_volumes,
    use_volume,
)
from cluster.locality.vanished import NEEDED_VOLUMES_LABEL
from cluster.model.ids import NodeId
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import NodeVolume, VolumeHold
from stack.engine_api.anonymous_volumes import UNADOPTED_LABEL, is_anonymous
from tests.support.storage_cases import mounting, volume
from tests.unit.cluster.locality.reporting_hosts import ReportingHosts, anonymous

NAMED = NodeVolume(name="data", labels={"of": "stack"}, created_at=Timestamp(1))
ANONYMOUS = anonymous("db")
NAMESAKE = NodeVolume(name="data", created_at=Timestamp(2), is_empty=True)


class Database(ReportingHosts):
    """A service that has run on the node a with one volume, and is stopped."""

    def __init__(self, reported: NodeVolume = NAMED, image: str = "postgres:17") -> None:
        super().__init__()
        is_named = not is_anonymous(reported.name, reported.labels)
        self._mounts = [volume(reported.name)] if is_named else []
        self._image = image
        self.scale(1)
        self.shows(reported)
        self.scale(0)

    def scale(self, replicas: int) -> None:
        self.deploy(mounting("db", *self._mounts, image=self._image, replicas=replicas))

    def shows(self, *volumes: NodeVolume) -> None:
        """Let the node report exactly these volumes, and no removal of its own."""
        self.now_do(lambda tx: report_volumes(tx, self.node("a"), volumes))

    def starts(self) -> bool:
        self.scale(1)
        self.run_for(120)
        return bool(self.running("db"))


@pytest.mark.parametrize("reported", [NAMED, ANONYMOUS])
def test_its_service_waits_until_the_data_is_back(reported: NodeVolume) -> None:
    model = Database(reported)
    model.shows()
    assert not model.starts()
    assert f"`stack volume use {reported.name} NODE`" in model.why("db")
    [listed] = volumes_json(model.state, model.now, {})
    assert listed["IsMissing"]
    assert is_anonymous(listed["Name"], listed.get("Labels")) == (reported is ANONYMOUS)
    model.shows(reported)
    assert model.starts()
    model.shows(replace(reported, is_empty=True))
    assert model.node("a").has_volume(reported.name), "a program may empty its volume"


def test_a_user_who_has_chosen_a_volume_with_data_has_not_asked_for_an_empty_one() -> None:
    model = Database()
    model.now_do(lambda tx: use_volume(tx, NAMED.name, model.node("a")))
    model.shows()
    assert not model.starts()


@pytest.mark.parametrize(
    ("reported", "image"),
    [
        (replace(NAMED, is_empty=True), "postgres:17"),
        (replace(NAMED, content="given"), "postgres:17"),
        (ANONYMOUS, "redis:7"),
    ],
)
def test_nobody_waits_for_an_unwritten_volume_or_a_cache(reported: NodeVolume, image: str) -> None:
    model = Database(reported, image)
    model.shows()
    assert not homes_of(model.state)
    assert model.starts()


@pytest.mark.parametrize("is_loss_reported", [True, False])
def test_an_empty_volume_of_the_same_name_is_not_the_data(*, is_loss_reported: bool) -> None:
    model = Database()
    if is_loss_reported:
        model.shows()
    for _ in range(2):
        model.shows(NAMESAKE)
        assert not model.starts()
    model.do(lambda tx: use_volume(tx, "data", model.node("a")))
    model.shows(NAMESAKE)
    assert model.starts()


@pytest.mark.parametrize("reported", [NAMED, ANONYMOUS])
def test_the_command_that_removes_it_ends_the_wait(reported: NodeVolume) -> None:
    model = Database(reported)
    model.shows()
    model.do(lambda tx: forget_home(tx, reported.name, NodeId("a")))
    assert model.starts()


def test_a_load_that_fails_does_not_end_the_wait() -> None:
    model = Database()
    model.shows()
    hold = VolumeHold(id="load", reason="is being loaded")
    model.do(lambda tx: hold_volume(tx, "data", model.node("a"), hold))
    model.shows(NAMESAKE)
    model.do(lambda tx: release_volume(tx, "data", "load"))
    model.report("a", removed="data")
    assert not model.starts()


@pytest.mark.parametrize(
    ("reported", "is_needed"),
    [
        (NAMED, True),
        (ANONYMOUS, True),
        (replace(NAMED, is_empty=True), False),
        (replace(ANONYMOUS, labels={**ANONYMOUS.labels, UNADOPTED_LABEL: ""}), False),
    ],
)
def test_a_task_is_sent_with_the_volumes_that_it_must_find(
    reported: NodeVolume, *, is_needed: bool
) -> None:
    model = Database(reported)
    assert model.starts()
    message = Assignments(NodeId("a")).next_message(model.state)
    assert message is not None
    [sent] = (task for task in message.tasks if task.is_wanted)
    assert sent.service_labels.get(NEEDED_VOLUMES_LABEL) == (reported.name if is_needed else None)
