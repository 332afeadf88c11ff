"""Words the change of one member of an object for ``stack diff``, a list item by item.

`differences` finds the changed members, and has already hidden the values that may be secret.
"""

import json
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Any, Final
lazy from difflib import SequenceMatcher  # an unchanged stack does not need it

from stack.engine_api.redaction import HIDDEN

_NAMING_MEMBERS: Final = ("Target", "TargetPort", "Name", "name", "target")
"""Members that may tell the items of a list apart, such as the targets of mounts."""


def change_lines(path: str, before: Any, after: Any) -> list[str]:
    """Return at least one line for a member that has changed; None stands for a missing one."""
    lines = list(_lines(path, before, after))
    if lines:
        return lines
    if before != after:
        return [f"~ {path}: the order has changed"]
    return [f"~ {path}: {HIDDEN} -> {HIDDEN}"]


def shown_value(value: Any) -> str:
    """Return a value as it is printed."""
    return value if value == HIDDEN else json.dumps(value, ensure_ascii=False, sort_keys=True)


def _lines(path: str, before: Any, after: Any) -> Iterator[str]:
    if before == after:
        return
    if isinstance(before, list | None) and isinstance(after, list | None):
        for name, old, new in _paired_items(before or [], after or []):
            yield from _lines(f"{path}[{name}]", old, new)
    elif isinstance(before, dict) and isinstance(after, dict):
        for name in sorted({*before, *after}):
            yield from _lines(f"{path}.{name}", before.get(name), after.get(name))
    elif before is None:
        yield f"+ {path}: {shown_value(after)}"
    elif after is None:
        yield f"- {path}: {shown_value(before)}"
    else:
        yield f"~ {path}: {shown_value(before)} -> {shown_value(after)}"


def _paired_items(before: list[Any], after: list[Any]) -> Iterator[tuple[object, Any, Any]]:
    """Yield the name of each item with its old and its new value."""
    for member in _NAMING_MEMBERS:
        old = _by_member(before, member)
        new = _by_member(after, member)
        if len(old) == len(before) and len(new) == len(after):
            for name in old | new:
                yield name, old.get(name), new.get(name)
            return
    yield from _paired_by_position(before, after)


def _by_member(items: Sequence[Any], member: str) -> dict[str, Any]:
    return {str(item[member]): item for item in items if isinstance(item, dict) and member in item}


def _paired_by_position(before: list[Any], after: list[Any]) -> Iterator[tuple[int, Any, Any]]:
    """Yield the items that differ. A removed item has its old position, any other its new one."""
    old_texts = [shown_value(item) for item in before]
    new_texts = [shown_value(item) for item in after]
    matcher = SequenceMatcher(a=old_texts, b=new_texts)
    for _, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        for old, new in zip_longest(range(old_start, old_end), range(new_start, new_end)):
            if new is None:
                yield old, before[old], None
            else:
                yield new, None if old is None else before[old], after[new]
