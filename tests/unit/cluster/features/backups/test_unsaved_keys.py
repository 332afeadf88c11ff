"""A backup for which Redis has not saved is made all the same, and is not shown as complete."""

from msgspec.structs import replace

from cluster.errors import Unimplemented
from cluster.features.backups.convert import backups_json
from cluster.features.backups.rules.health import gap_in
from cluster.features.volumes.node.handlers import plain
from cluster.features.volumes.steps import SaveKeys
from cluster.runtime.clock import SystemClock
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab

pytestmark = needs_root


def completeness(lab: Lab, name: str) -> list[bool]:
    """Whether each backup of a volume is listed as complete, the newest first."""
    items = backups_json(lab.store.view(), SystemClock().now())
    [item] = (item for item in items if item["Name"] == name)
    return [one.get("IsComplete", True) for one in (*item["Kept"], *item.get("Older", ()))]


async def test_the_backup_stays_incomplete_after_the_warning_has_ended(lab: Lab) -> None:
    assert not await lab.back_up()
    assert lab.a.actions.index("save the keys of") < lab.a.actions.index("freeze")
    lab.a.unsaved = {"data": "memory"}
    assert not await lab.back_up()  # which only renews the backups
    assert (completeness(lab, "data"), completeness(lab, "logs")) == ([False], [True])
    assert "could run out of memory" in gap_in(lab.store.view(), "data")
    assert [text for text in lab.findings() if "data has incomplete backups" in text]
    lab.a.unsaved = {}
    lab.change()
    assert not await lab.back_up()
    assert completeness(lab, "data") == [True, False]
    assert not lab.findings()


async def test_a_node_that_cannot_ask_leaves_only_the_volume_of_redis_incomplete(lab: Lab) -> None:
    async def refuse(_: SaveKeys) -> None:
        raise Unimplemented("this stackd cannot save the keys of volumes", "upgrade it")

    lab.a.steps.handle(plain(SaveKeys, refuse))
    service = lab.group.members["data"].service
    template = service.spec.task_template
    template = replace(template, container_spec=replace(template.container, image="valkey/valkey"))
    lab.store.put(replace(service, spec=replace(service.spec, task_template=template)))
    assert not await lab.back_up()
    assert (completeness(lab, "data"), completeness(lab, "logs")) == ([False], [True])
    assert "older release" in gap_in(lab.store.view(), "data")
