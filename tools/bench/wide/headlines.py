"""The rows that `scripts/bench/wide` gives to the table in docs/benchmarks.md."""

from collections.abc import Iterable, Sequence

from tools.bench.rows import record
from tools.bench.wide.report import Result
from tools.bench.wide.site import ACCESSES

SHORT_COMMANDS = ("ls", "status", "ps", "diff")
DEPLOYMENTS = {
    "unchanged": "Deploy an unchanged file",
    "variable": "Deploy a changed variable",
}


def record_headlines(results: Sequence[Result], docker: str) -> None:
    """Record each row for which all cases were measured, at the usual sizes and with both accesses."""
    by_case: dict[tuple[str, str], list[Result]] = {}
    for result in results:
        by_case.setdefault((result.case, result.access), []).append(result)

    def has(*cases: str) -> bool:
        return all((case, access) in by_case for case in cases for access in ACCESSES)

    for case, title in DEPLOYMENTS.items():
        if has(case):
            usual = [by_case[case, access][0] for access in ACCESSES]
            what = f"{title} of {usual[0].size} services until it is accepted"
            where = "from 100 ms away, over SSH and with a token"
            record(f"{what}, {where}", *_times(usual, "`docker stack deploy`"), docker)
    if has("connection", *SHORT_COMMANDS):
        counts = {
            access: [by_case[case, access][-1].ours.round_trips for case in SHORT_COMMANDS]
            for access in ACCESSES
        }
        opening = [by_case["connection", access][0].ours.round_trips - 1 for access in ACCESSES]
        size = by_case["ls", "ssh"][-1].size
        record(
            f"Round trips of `ls`, `status`, `ps` and `diff` with {size} services",
            f"{_joined(counts['ssh'], 0)} over SSH; {_joined(counts['token'], 0)} with a token;"
            f" {_joined(opening, 0)} of these open the connection",
            docker=docker,
        )
    if has("file"):
        edits = by_case["file", "ssh"]
        sizes = _joined((result.size for result in edits), 0)
        what = f"Release one edited file among {sizes} until it runs, over SSH from 100 ms away"
        record(what, *_times(edits, "rsync, which starts nothing"), docker)
    if has("layer"):
        layers = by_case["layer", "ssh"]
        sizes = _joined((result.size for result in layers), 0)
        what = f"Build and deploy one changed layer of {sizes} MB, over SSH from 100 ms away"
        record(what, *_times(layers, "`docker build`, `push` and `stack deploy`"), docker)


def _times(results: Sequence[Result], peer: str) -> tuple[str, str]:
    """Return the cells of Stackyard and of the peer."""
    ours = _joined((result.ours.time_s for result in results), 1)
    others = [result.peer.time_s for result in results if result.peer]
    return f"{ours} s", f"{peer}: {_joined(others, 1)} s" if others else ""


def _joined(numbers: Iterable[float], digits: int) -> str:
    *first, last = (f"{number:,.{digits}f}" for number in numbers)
    return f"{', '.join(first)} and {last}" if first else last
