"""Puts the limits of a preview into its container-create request.

`create_payload` applies the limits last, to services, their steps and one-off tasks alike. So no
setting of any client lifts a limit, and the stored service stays as its file has it.
"""

from typing import Final

from cluster.model.spec_struct import Json
from cluster.model.units import MIB_BYTES

_BYTES_PER_PROCESS: Final = MIB_BYTES
"""Processes and threads follow the memory limit, so a token's quota of memory bounds their sum."""

_FEWEST_PROCESSES: Final = 32
"""The runtime itself needs some threads to start a container or a health check."""

_MOST_PROCESSES: Final = 4096
"""An eighth of the kernel's default number of process IDs."""

_CPU_SHARES: Final = 16
"""Other containers have 1024. The weight counts only while containers compete for a CPU."""

_OOM_SCORE: Final = 1000
"""The highest score: when a node runs out of memory, the kernel ends previews first."""

_PRIORITIES: Final = (
    "BlkioWeight",
    "BlkioWeightDevice",
    "CpuRealtimePeriod",
    "CpuRealtimeRuntime",
    "OomKillDisable",
)
_REAL_TIME_ULIMIT: Final = "rtprio"  # a real-time process runs before all others, at any weight


def with_preview_limits(host: Json) -> Json:
    """Return a ``HostConfig`` with the limits of a preview; a lower limit of processes stays."""
    limited = {name: value for name, value in host.items() if name not in _PRIORITIES}
    processes = _MOST_PROCESSES
    memory_bytes = host.get("Memory", 0)
    if memory_bytes > 0:
        processes = min(processes, max(_FEWEST_PROCESSES, memory_bytes // _BYTES_PER_PROCESS))
        limited["MemorySwap"] = memory_bytes  # memory and swap together
    if host.get("PidsLimit", 0) > 0:
        processes = min(processes, host["PidsLimit"])
    if ulimits := host.get("Ulimits"):
        limited["Ulimits"] = [one for one in ulimits if one["Name"].lower() != _REAL_TIME_ULIMIT]
    return limited | {"PidsLimit": processes, "CpuShares": _CPU_SHARES, "OomScoreAdj": _OOM_SCORE}
