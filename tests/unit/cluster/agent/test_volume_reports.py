"""When a node reports its volumes, in virtual time."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from cluster.agent.volume_reports import REPORT_EVERY_S, VolumeReports
from cluster.errors import Unavailable
from cluster.model.volumes.volume import NodeVolume
from cluster.rpc import methods
from cluster.rpc.bounded_stream import BoundedStream
from tests.support.virtual_time import in_virtual_time
from tests.unit.cluster.agent.tasks import a_task

DATA = (NodeVolume(name="data"),)


class Node:
    """A session that records reports, and an engine that sends no events."""

    is_open = True

    def __init__(self, spread_s, volumes=()):
        self.spread_s, self.volumes = spread_s, volumes
        self.reported, self.failures = [], 0

    async def call(self, method, request, *, timeout_s):
        assert method is methods.REPORT_VOLUMES
        if self.failures:
            self.failures -= 1
            raise Unavailable("the leader is busy")
        self.reported.append(request.volumes)

    async def list(self):
        return self.volumes

    async def may_have_written(self, task, known):
        return any(one.content == "written" and one.name not in known for one in self.volumes)

    @asynccontextmanager
    async def changes(self):
        yield BoundedStream(1)


@asynccontextmanager
async def reporting(node):
    reports = VolumeReports(node, node)
    async with asyncio.TaskGroup() as group:
        running = group.create_task(reports.run())
        await asyncio.sleep(10)
        yield reports
        running.cancel()


@pytest.mark.parametrize(("spread_s", "volumes", "times"), [(0, (), 4), (9, DATA, 4), (9, (), 1)])
@in_virtual_time
async def test_only_empty_reports_in_large_clusters_are_not_repeated(spread_s, volumes, times):
    node = Node(spread_s, volumes)
    async with reporting(node):
        await asyncio.sleep(3 * REPORT_EVERY_S)
    assert node.reported == [volumes] * times


@in_virtual_time
async def test_a_change_without_an_event_is_reported_in_a_large_cluster():
    node = Node(9)
    async with reporting(node):
        for volumes in (DATA, (), ()):
            node.volumes = volumes
            await asyncio.sleep(REPORT_EVERY_S)
    assert node.reported == [(), DATA, ()]


@in_virtual_time
async def test_a_new_leader_gets_an_empty_report_even_if_the_first_attempt_fails():
    node = Node(9)
    async with reporting(node) as reports:
        node.failures = 1
        reports.follow("another session")
        await asyncio.sleep(10)
    assert node.reported == [(), ()]


@in_virtual_time
async def test_the_end_of_a_task_waits_only_until_its_first_write_is_reported():
    written = (NodeVolume(name="data", content="written"),)
    node = Node(0, (NodeVolume(name="data", content="empty"),))
    async with reporting(node) as reports:
        node.failures = 5
        await reports.report_writes(a_task("idle"))
        assert node.failures == 5
        node.volumes = written
        await reports.report_writes(a_task("first writer"))
        assert node.reported[-1] == written
        node.failures = 5
        await reports.report_writes(a_task("second writer"))
        assert node.failures == 5
