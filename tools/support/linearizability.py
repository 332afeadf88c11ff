"""Checks whether a history of concurrent operations is linearizable.

It is (Herlihy and Wing, 1990) if each operation can take effect at one point in time between its call
and its return, so that in this order all results are correct. The algorithm is Wing and Gong's (1993)
with Lowe's cache (2017): a backtracking search that never visits the same set of completed operations
with the same state twice. Keys are independent, so each has a history of its own.

The object is a register with read and compare-and-set. Each written value must be unique.
"""

import dataclasses
import math
from collections.abc import Iterable, Sequence
from typing import Literal

Value = str | None
Outcome = Literal["done", "refused", "unknown"]


@dataclasses.dataclass(frozen=True)
class Operation:
    """One operation of one client.

    Attributes:
        key: the register.
        called: time of the request.
        returned: time of the response; infinite for `unknown`.
        expected: the old value of a compare-and-set; in a read, the value that was returned.
        written: the new value of a compare-and-set, None in a read.
        outcome: "done": a read, or a successful write; "refused": a compare-and-set that found another
            value; "unknown": a write that may or may not take effect, now or later.
        client: name of the client, for messages.
    """

    key: str
    called: float
    returned: float
    expected: Value
    written: Value = None
    outcome: Outcome = "done"
    client: str = ""

    @property
    def is_read(self) -> bool:
        """Whether it is a read."""
        return self.written is None

    def apply(self, state: Value) -> Value | Literal[False]:
        """Return the state after the operation, False if it is not possible in this state."""
        if self.is_read:
            return state if state == self.expected else False
        if self.outcome == "refused":
            return state if state != self.expected else False
        # An unknown one may also never take effect; then the search leaves it out.
        return self.written if state == self.expected else False

    def __str__(self) -> str:
        """Return a description in one line."""
        what = f"read {self.expected}" if self.is_read else f"{self.expected} -> {self.written}"
        until = "" if math.isinf(self.returned) else f"{self.returned:.6f}"
        return f"{self.called:.6f}..{until:<15} {self.client:<8} {self.key} {what} {self.outcome}"


def check(history: Iterable[Operation], initial: Value = None) -> str:
    """Return "" if the history is linearizable, otherwise a description of the error.

    Args:
        history: operations of any number of keys, in any order.
        initial: initial value of every key.
    """
    by_key: dict[str, list[Operation]] = {}
    for operation in history:
        by_key.setdefault(operation.key, []).append(operation)
    for key, operations in by_key.items():
        stuck = _search(operations, initial)
        if stuck is not None:
            lines = "\n".join(str(operation) for operation in stuck)
            return (
                f"{key}: no order of the operations explains their results, at the latest:\n{lines}"
            )
    return ""


def _search(operations: Sequence[Operation], initial: Value) -> list[Operation] | None:
    """Return None if there is an order, otherwise the operations around the failure."""
    ordered = sorted(operations, key=lambda operation: operation.called)
    must = 0  # the operations that have returned, all of which need a place
    for number, operation in enumerate(ordered):
        if operation.outcome != "unknown":
            must |= 1 << number
    done = 0
    state = initial
    seen: set[tuple[int, Value]] = set()
    # One frame for each operation in the order: the state before it, and the alternatives.
    frames: list[tuple[int, Value, list[int]]] = [(done, state, _next(ordered, done, state))]
    deepest = 0
    while frames:
        done, state, choices = frames[-1]
        if done & must == must:
            return None
        if not choices:
            frames.pop()
            continue
        number = choices.pop()
        after = ordered[number].apply(state)
        assert after is not False
        now_done = done | 1 << number
        if (now_done, after) in seen:
            continue
        seen.add((now_done, after))
        if now_done.bit_count() > deepest.bit_count():
            deepest = now_done
        frames.append((now_done, after, _next(ordered, now_done, after)))
    first = next(i for i in range(len(ordered)) if not deepest >> i & 1 and must >> i & 1)
    return ordered[max(0, first - 8) : first + 8]


def _next(ordered: Sequence[Operation], done: int, state: Value) -> list[int]:
    """Return the possible next operations, the most promising one last.

    An operation that was called after another one has returned cannot precede it.
    """
    found: list[int] = []
    horizon = math.inf
    number = (~done & done + 1).bit_length() - 1  # the first that is not done
    while number < len(ordered) and ordered[number].called <= horizon:
        if not done >> number & 1:
            operation = ordered[number]
            horizon = min(horizon, operation.returned)
            if operation.apply(state) is not False:
                found.append(number)
        number += 1
    found = [n for n in found if ordered[n].called <= horizon]
    # The one that returned first is the most likely; unknown outcomes are the last resort.
    return sorted(found, key=lambda n: ordered[n].returned, reverse=True)
