"""Container metrics have the names and labels of cAdvisor, so that its dashboards work."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from cluster.features.usage.convert import add_usage
from cluster.features.usage.node.reader import RunningContainer, UsageReader
from cluster.metrics.page import MetricsPage
from cluster.model.ids import TaskId
from cluster.model.messages.usage import HostCounters, TaskCounters, UsageCounters
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.unit.cluster.features.usage.recorded_hosts import (
    CONTAINER,
    PID,
    VERSION_1,
    VERSION_2,
    write_host,
)
from tools.support.builders import make_service, make_task


def samples(page: MetricsPage, name: str, of: str) -> list[Sample]:
    """Return what a page's text says of a metric and a control group."""
    families = text_string_to_metric_families(page.text().decode())
    found = (sample for family in families for sample in family.samples)
    return [one for one in found if one.name == f"container_{name}" and one.labels["id"] == of]


def test_a_container_has_the_labels_that_dashboards_group_by() -> None:
    task = make_task("t1", make_service("shop_web"), slot=2, node="n1")
    task = replace(task, service_labels={NAMESPACE_LABEL: "shop"})
    counted = TaskCounters(task_id=task.id, container_id="c1", cpu_s=1.5, processes=3)
    removed = TaskCounters(task_id=TaskId("t0"), container_id="c0")
    page = MetricsPage()
    host = HostCounters(received_bytes=9)
    add_usage(page, UsageCounters(at=7.0, host=host, tasks=(counted, removed)), {task.id: task})
    labels = {
        "id": "/docker/c1",
        "name": "shop_web.2.t1",
        "image": "web:1",
        "container_label_com_docker_swarm_node_id": "n1",
        "container_label_com_docker_swarm_service_id": "shop_web",
        "container_label_com_docker_swarm_service_name": "shop_web",
        "container_label_com_docker_swarm_task_id": "t1",
        "container_label_com_docker_swarm_task_name": "shop_web.2.t1",
        "container_label_com_docker_stack_namespace": "shop",
    }
    for name, more_labels, value in (
        ("cpu_usage_seconds_total", {"cpu": "total"}, 1.5),
        ("last_seen", {}, 7),
        ("tasks_state", {"state": "all"}, 3),
    ):
        [sample] = samples(page, name, "/docker/c1")
        assert (sample.labels, sample.value) == (labels | more_labels, value)
    assert samples(page, "network_receive_bytes_total", "/")
    assert b"c0" not in page.text()


@pytest.mark.parametrize(
    ("files", "read_bytes"),
    [
        (VERSION_1, {"/dev/vda": 4096, "8:0": 1000}),
        (VERSION_2, {"/dev/loop0": 2099200, "98:0": 10489856}),
    ],
    ids=["version 1", "version 2"],
)
def test_traffic_and_disks_are_shown_by_device(
    tmp_path: Path, files: dict[str, str], read_bytes: dict[str, int]
) -> None:
    mounts = (
        f"2 1 254:2 / {tmp_path.parent} rw - ext4 /dev/vda2 rw\n"
        "1 0 254:1 / / rw - ext4 /dev/vda1 rw\n"
        f"3 2 254:3 / {tmp_path}-other rw - ext4 /dev/vda3 rw\n"
    )
    write_host(tmp_path, files | {"proc/self/mountinfo": files["proc/self/mountinfo"] + mounts})
    (tmp_path / "sys/dev/block").mkdir(parents=True)
    for number, name in (("254:0", "vda"), ("7:0", "loop0")):
        (tmp_path / "sys/dev/block" / number).symlink_to(f"../../devices/virtual/block/{name}")
    task, page = make_task("t1", make_service("web")), MetricsPage()
    running = RunningContainer(task.id, CONTAINER, PID)
    add_usage(page, UsageReader(tmp_path).read([running], str(tmp_path), 7.0), {task.id: task})

    def shown(metric: str, of: str, label: str) -> dict[str, float]:
        return {sample.labels[label]: sample.value for sample in samples(page, metric, of)}

    container, received = f"/docker/{CONTAINER}", "network_receive_bytes_total"
    assert shown(received, container, "interface") == {"eth0": 6204, "eth1": 100}
    assert shown(received, "/", "interface") == {"eth0": 1338936904}
    assert shown("fs_reads_bytes_total", container, "device") == read_bytes
    assert list(shown("fs_limit_bytes", "/", "device")) == ["/dev/vda2"]


def test_very_many_interfaces_are_shown_as_their_sum(tmp_path: Path) -> None:
    devices = f"proc/{PID}/net/dev"
    more = "".join(f"  d{number}: {'1 ' * 16}\n" for number in range(100))
    write_host(tmp_path, VERSION_2 | {devices: VERSION_2[devices] + more})
    task, page = make_task("t1", make_service("web")), MetricsPage()
    running = RunningContainer(task.id, CONTAINER, PID)
    add_usage(page, UsageReader(tmp_path).read([running], "", 7.0), {task.id: task})

    [sample] = samples(page, "network_receive_bytes_total", f"/docker/{CONTAINER}")
    assert sample.value == 6204 + 100 + 100
