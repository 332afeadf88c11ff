"""Decides which nodes have little free memory, and describes them for the doctor; pure.

`memory_watch` brings the samples. A shortage begins when it has lasted, and ends only when clearly
more is free for longer, so that neither a peak nor a value near the limit causes alerts.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from cluster.model.ids import NodeId
from cluster.model.messages.diagnosis import Finding, finding
from cluster.model.messages.usage import UsageSample, little_memory_bytes
from cluster.store.state import ClusterState
from stack.engine_api.wording import format_size

BEGINS_AFTER_S: Final = 40.0
"""A build or a dump may take all memory for a moment."""

ENDS_AFTER_S: Final = 300.0
"""A container that was killed for lack of memory often grows again within this time."""

_RELIEF: Final = 1.5
"""A shortage ends only when this multiple of `little_memory_bytes` is free."""

_MAX_NAMED: Final = 3
_REMEDY: Final = (
    "see `stack top`; give the services that grow a memory limit, move some to another node, or"
    " enlarge the server"
)


class MemoryState(NamedTuple):
    """The newest sample of a node; `steady_at_s` is when a sample last agreed with `is_short`."""

    sample: UsageSample
    is_short: bool
    steady_at_s: float


def after_sample(before: MemoryState | None, sample: UsageSample, now_s: float) -> MemoryState:
    """Return the next state of a node.

    The first sample counts at once, or a new leader would call a known shortage resolved.
    """
    total_bytes = sample.node.memory_total_bytes
    limit_bytes: float = little_memory_bytes(total_bytes)
    if before is not None and before.is_short:
        limit_bytes *= _RELIEF
    is_short = total_bytes - sample.node.memory_bytes < limit_bytes
    if before is None or is_short == before.is_short:
        return MemoryState(sample, is_short, now_s)
    if now_s - before.steady_at_s > (ENDS_AFTER_S if before.is_short else BEGINS_AFTER_S):
        return MemoryState(sample, is_short, now_s)
    return before._replace(sample=sample)


def memory_findings(
    state: ClusterState, of_nodes: Mapping[NodeId, MemoryState]
) -> Iterator[Finding]:
    """Yield a note with an alert for each node that is short of memory."""
    for node_id, memory in of_nodes.items():
        node = state.node(node_id)
        if not memory.is_short or node is None or node.status.state == "down":
            continue
        used = memory.sample.node
        free = format_size(used.memory_total_bytes - used.memory_bytes)
        text = f"is short of memory: {free} of {format_size(used.memory_total_bytes)} are free"
        if largest := _largest_services(state, memory.sample):
            text += f"; its largest services use {largest}"
        yield replace(finding("note", "memory.low", node, text, _REMEDY), affects_visitors=True)


def _largest_services(state: ClusterState, sample: UsageSample) -> str:
    used_bytes = Counter[str]()
    for task in sample.tasks:
        if service := state.service(task.service_id):
            used_bytes[service.spec.name] += task.memory_bytes
    largest = used_bytes.most_common(_MAX_NAMED)
    return ", ".join(f"{format_size(size)} ({name})" for name, size in largest)
