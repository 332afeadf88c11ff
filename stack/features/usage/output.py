"""Makes the rows of ``stack top`` from what the API reports, and lays them out for a terminal."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from stack.console.output.listings import natural_order
from stack.console.output.rows import table_columns
from stack.console.output.terminal_table import shortened
from stack.console.terminal import one_line, text_width
from stack.engine.payloads import Json
from stack.engine_api.wording import BINARY, DECIMAL, format_size

GROUPS = ("node", "stack", "service", "task")
_TRAFFIC = ("ReceivedBytesPerS", "SentBytesPerS")
SORTS = {"cpu": ("CpuCores",), "memory": ("MemoryBytes",), "network": _TRAFFIC, "name": ()}

_SUMS = ("CpuCores", "MemoryBytes", *_TRAFFIC, "ReadBytesPerS", "WrittenBytesPerS", "Processes")
_USED = table_columns("CPU=CPU %", "Memory", "Received", "Sent", "Read", "Written", "Processes")
_TASK_COLUMNS = {"Name": "NAME", "Node": "NODE", **_USED}
_GROUP_COLUMNS = {"Name": "NAME", "Tasks": "TASKS", **_USED}
_HOST_COLUMNS = {
    "Name": "NODE",
    "Tasks": "TASKS",
    "CPU": "CPU %",
    "Cores": "CORES",
    "Memory": "MEMORY",
    "MemoryTotal": "OF",
    "Disk": "DISK",
    "DiskTotal": "OF",
    "Received": "RECEIVED",
    "Sent": "SENT",
    "Load1": "LOAD",
}
_SORTED_COLUMNS = {"cpu": ("CPU",), "memory": ("Memory",), "network": ("Received", "Sent")}

_RATE = DECIMAL._replace(digits=".1f", next_unit_from=1000)

_TEXT_COLUMNS = ("Name", "Node")
_GAP = 2
_LEAST_NAME = 12
"""Names are not cut shorter than this; whole columns are dropped instead."""

_LEAST_LINES = 2
"""The headings and one more line are shown on any terminal."""

_CPU_DECIMALS = 4
"""Sums of cores are rounded, or JSON would show the errors of floating point numbers."""


class ScreenLine(NamedTuple):
    """A line of the live table; the one that `is_note` counts the rows that did not fit."""

    text: str
    is_note: bool = False


def columns_of(by: str, rows: Sequence[Json]) -> Mapping[str, str]:
    """Return the columns for a grouping; rows of whole hosts have columns of their own."""
    if by == "task":
        return _TASK_COLUMNS
    return _HOST_COLUMNS if rows and "Cores" in rows[0] else _GROUP_COLUMNS


def usage_rows(usage: Json, by: str, sort: str, *, is_whole: bool) -> list[Json]:
    """Return one row for each node, stack, service or task.

    Args:
        usage: the API's response.
        by: one of `GROUPS`.
        sort: one of `SORTS`; the highest first, names from A to Z.
        is_whole: whether all tasks are there. Then nodes have the figures of the whole host.
    """
    hostnames = {node["NodeID"]: node["Hostname"] for node in usage["Nodes"]}
    tasks = [{**task, "Node": hostnames.get(task["NodeID"], "")} for task in usage["Tasks"]]
    if by == "task":
        rows = tasks
    elif by == "node" and is_whole and all("Cores" in node for node in usage["Nodes"]):
        rows = [_host(node, tasks) for node in usage["Nodes"]]
    else:
        rows = _groups(tasks, {"node": "Node", "stack": "Stack", "service": "Service"}[by])
    rows.sort(key=lambda row: natural_order(row["Name"]))
    return sorted(rows, key=lambda row: -sum(row[member] for member in SORTS[sort]))


def with_texts(row: Json) -> Json:
    """Return a row with its figures as tables show them."""
    texts: Json = {
        "CPU": f"{row['CpuCores'] * 100:.1f}",
        "Memory": format_size(row["MemoryBytes"], BINARY),
        "Received": _rate_text(row["ReceivedBytesPerS"]),
        "Sent": _rate_text(row["SentBytesPerS"]),
    }
    if "Cores" in row:
        texts["MemoryTotal"] = format_size(row["MemoryTotalBytes"], BINARY)
        texts["Disk"] = format_size(row["DiskBytes"], BINARY)
        texts["DiskTotal"] = format_size(row["DiskTotalBytes"], BINARY)
    else:
        texts["Read"] = _rate_text(row["ReadBytesPerS"])
        texts["Written"] = _rate_text(row["WrittenBytesPerS"])
    return {**row, **texts}


def _rate_text(bytes_per_s: float) -> str:
    return f"{format_size(bytes_per_s, _RATE)}/s"


def screen(
    rows: Sequence[Json], columns: Mapping[str, str], sort: str, width: int, height: int
) -> list[ScreenLine]:
    """Lay rows out for a terminal: figures to the right, and nothing wider or longer than it.

    The first line has the headings, with a star at those that the rows are sorted by.
    """
    shown = [with_texts(row) for row in rows]
    marked = _SORTED_COLUMNS.get(sort, ("Name",))
    headings = {key: f"{text}*" if key in marked else text for key, text in columns.items()}
    cells = [headings, *({key: one_line(str(row[key])) for key in columns} for row in shown)]
    widths = {key: max(text_width(line[key]) for line in cells) for key in columns}
    widths = _narrowed(widths, width)
    lines = [ScreenLine(_line(line, widths)) for line in cells]
    room = max(height, _LEAST_LINES)
    if len(lines) <= room:
        return lines
    fitting = lines[: room - 1]
    return [*fitting, ScreenLine(f"and {len(lines) - len(fitting)} more", is_note=True)]


def _narrowed(wanted: Mapping[str, int], width: int) -> dict[str, int]:
    """Return the widths of the columns that fit: names are cut first, then the last columns go."""
    widths = dict(wanted)
    while len(widths) > 1 and _total(widths) > width:
        if widths["Name"] > _LEAST_NAME:
            excess = _total(widths) - width
            widths["Name"] = max(_LEAST_NAME, widths["Name"] - excess)
        else:
            widths.popitem()
    return widths


def _line(cells: Mapping[str, str], widths: Mapping[str, int]) -> str:
    padded = [_cell(cells[key], key, wide) for key, wide in widths.items()]
    return (" " * _GAP).join(padded).rstrip()


def _cell(text: str, key: str, wide: int) -> str:
    shown = shortened(text, wide)
    blanks = " " * (wide - text_width(shown))
    return shown + blanks if key in _TEXT_COLUMNS else blanks + shown


def _total(widths: Mapping[str, int]) -> int:
    return sum(widths.values()) + _GAP * (len(widths) - 1)


def _host(node: Json, tasks: Iterable[Json]) -> Json:
    count = sum(task["NodeID"] == node["NodeID"] for task in tasks)
    return {"Name": node["Hostname"], **node, "Tasks": count}


def _groups(tasks: Iterable[Json], key: str) -> list[Json]:
    """Add the tasks up by a member; tasks without a stack are not in a list of stacks."""
    groups: dict[str, Json] = {}
    for task in tasks:
        if name := task[key]:
            group = groups.setdefault(name, {"Name": name, "Tasks": 0, **dict.fromkeys(_SUMS, 0)})
            group["Tasks"] += 1
            for member in _SUMS:
                group[member] += task[member]
    for group in groups.values():
        group["CpuCores"] = round(group["CpuCores"], _CPU_DECIMALS)
    return list(groups.values())
