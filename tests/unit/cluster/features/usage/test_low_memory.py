"""A shortage of memory is told once: peaks, values near the limit and silence change nothing."""

import asyncio
from types import SimpleNamespace

from cluster.features.usage.low_memory import after_sample, memory_findings
from cluster.features.usage.memory_watch import PERIOD_S, MemoryWatch
from cluster.model.messages.diagnosis import headline
from cluster.model.messages.usage import NodeUsage, TaskUsage, UsageReport, UsageSample
from tests.support.virtual_time import VirtualClock, in_virtual_time
from tools.support.builders import make_node, make_service, make_state

MB = 10**6


def sample(free_mb, total_mb=2000, tasks=()):
    node = NodeUsage(memory_bytes=(total_mb - free_mb) * MB, memory_total_bytes=total_mb * MB)
    return UsageSample(at=0, node=node, tasks=tasks)


def shortages(*free_mb):
    """Return "x" for each sample after which the node is short of memory, and else "."."""
    memory = None
    marks = ""
    for number, free in enumerate(free_mb):
        memory = after_sample(memory, sample(free), number * PERIOD_S)
        marks += "x" if memory.is_short else "."
    return marks


def test_a_peak_is_no_shortage():
    assert shortages(900, 50, 50, 900, 50, 50, 50) == "......x"


def test_a_shortage_lasts_near_the_limit_and_through_a_restart_of_the_culprit():
    assert set(shortages(50, *[190, 250] * 30, *[1500] * 10, 50, *[1500] * 15)) == {"x"}
    assert shortages(50, *[400] * 16).endswith("x.")


def test_a_large_node_needs_no_tenth_of_its_memory_free():
    assert not after_sample(None, sample(3000, total_mb=64_000), 0).is_short
    assert after_sample(None, sample(2000, total_mb=64_000), 0).is_short


def test_the_finding_names_the_largest_services_and_fails_no_command():
    tasks = tuple(
        TaskUsage(task_id=name, service_id=name, container_id="", name="", memory_bytes=mb * MB)
        for name, mb in (("web", 300), ("db", 400), ("web", 300), ("removed", 900))
    )
    of_nodes = {"a": after_sample(None, sample(50, tasks=tasks), 0)}
    services = make_service("web"), make_service("db")
    [found] = memory_findings(make_state(make_node("a"), *services), of_nodes)
    assert (found.severity, found.affects_visitors) == ("note", True)
    assert headline(found.text) == "is short of memory"
    assert found.text.endswith("600 MB (web), 400 MB (db)")
    assert not list(memory_findings(make_state(make_node("a", state="down")), of_nodes))


@in_virtual_time
async def test_a_silent_node_stays_short_and_one_that_never_reports_is_not():
    short = make_node("a")
    old = make_node("b")
    reports = {"a": UsageReport(sample=sample(50)), "b": UsageReport(error="too old")}

    async def usage():
        return [(node, reports[node.id]) for node in (short, old)]

    watch = MemoryWatch(SimpleNamespace(usage=usage), VirtualClock())
    async with asyncio.TaskGroup() as group:
        duty = group.create_task(watch.run())
        await asyncio.sleep(PERIOD_S + 1)
        reports["a"] = UsageReport(error="it did not respond")
        await asyncio.sleep(600)
        assert [one.node for one in watch.findings(make_state(short, old), 0)] == ["a"]
        duty.cancel()
    assert watch.samples() == {}, "a former leader knows nothing"
