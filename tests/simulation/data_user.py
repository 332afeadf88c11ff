"""The user of `data_simulation`: types commands, makes the random choices, and keeps the story."""

import re
from collections.abc import Sequence
from random import Random
from typing import NamedTuple

from tests.simulation.data_cluster import PATIENCE_S, DataCluster

WRONG_USAGE = 2
_INTERRUPTED = 130
_RUN_PATIENCE_S = 10.0  # a run waits for its turn without a limit
_GROUPS = ("service", "volume", "node", "backup")
_SHOWN_LETTERS = 200
_SECOND_WRITER = re.compile("two writers|database server")


class Result(NamedTuple):
    """How a command has ended, and what it has printed."""

    code: int
    printed: str

    @property
    def is_done(self) -> bool:
        return self.code == 0

    @property
    def warnings(self) -> list[str]:
        return [line for line in self.printed.splitlines() if line.startswith("warning")]


class User:
    """Sits at one cluster; `rng` is that of the present step."""

    def __init__(self, cluster: DataCluster) -> None:
        self.story: list[str] = []
        self.warnings: list[str] = []  # all that commands have printed
        self.rng = Random(0)
        self._cluster = cluster

    def note(self, text: str) -> None:
        self.story.append(f"{self._cluster.loop.time():6.1f} s  {text}")

    def stack(
        self, command: str, *, hidden: str = "", remark: str = "", may_be_invalid: bool = False
    ) -> Result:
        """Type a command; the story leaves its `hidden` options out."""
        words = command.split()
        self.note(f"stack {' '.join(words)}{remark and f'  # {remark}'}")
        line = len(self.story) - 1
        patience_s = _RUN_PATIENCE_S if words[0] == "run" else PATIENCE_S
        typed = [words[0], *hidden.split(), *words[1:]]
        if words[0] == "down":  # as in Compose, its file comes before the command
            typed = [*hidden.split(), *words]
        result = Result(*self._cluster.type(typed, patience_s))
        if accepted := _accepted_after(result):
            self._cluster.seen["losses accepted"] += 1
            self.story[line] += f"  # refused, and accepted: {' '.join(accepted[1::2])}"
            for name in self._cluster.ledger.vanished.keys() & accepted:
                self._cluster.ledger.forget(name)
            result = Result(*self._cluster.type([*typed, *accepted], patience_s))
        self.warnings += result.warnings
        if not result.is_done:
            reason = result.printed.strip().rpartition("\n")[2].replace(str(self._cluster.root), "")
            self.story[line] += f"  -> {result.code}: {reason[:_SHOWN_LETTERS]}"
        assert may_be_invalid or result.code != WRONG_USAGE, result.printed
        assert words[0] == "run" or result.code != _INTERRUPTED, "the command does not end"
        name = " ".join(words[:2]) if words[0] in _GROUPS else words[0]
        self._cluster.seen[name if result.is_done else f"{name} refused"] += 1
        return result

    def pick[T](self, choices: Sequence[T]) -> T:
        return choices[int(self.rng.random() * len(choices))]

    def some[T](self, choices: Sequence[T]) -> list[T]:
        """Return one of the choices, if there is any."""
        return [self.pick(choices)] if choices else []

    def happens(self, probability: float) -> bool:
        return self.rng.random() < probability


def _accepted_after(result: Result) -> list[str]:
    """Return the options with which a user repeats a refused command; none for a second writer."""
    way_past = result.printed.partition("if this is intended, run:")[2]
    if result.is_done or _SECOND_WRITER.search(result.printed):
        return []
    names = re.findall(r"--accept (\S+)", way_past)
    return [word for name in names for word in ("--accept", name)]
