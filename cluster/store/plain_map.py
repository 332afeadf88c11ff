"""An immutable mapping in plain Python, in which `table` keeps its objects and indexes.

Keys are spread over dictionaries by their hashes. A change copies the list of the dictionaries and
one of them, and shares all others. Both have about the square root of the size as their length.
"""

from collections.abc import Iterator, Mapping
from itertools import chain
from typing import Final, overload

_SMALL_MAP_ITEMS: Final = 32  # a map of this size is not worth splitting


class Map[K, V](Mapping[K, V]):
    """A mapping whose changes return another one."""

    __slots__ = ("_parts", "_size")

    def __init__(self, items: Mapping[K, V] | None = None) -> None:
        self._parts: list[dict[K, V]] = [dict(items or {})]
        self._size = len(self._parts[0])

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[K]:
        return chain.from_iterable(self._parts)

    def __contains__(self, key: object) -> bool:
        return key in self._parts[hash(key) % len(self._parts)]

    def __getitem__(self, key: K) -> V:
        return self._parts[hash(key) % len(self._parts)][key]

    @overload
    def get(self, key: K, /) -> V | None: ...

    @overload
    def get[D](self, key: K, default: D, /) -> V | D: ...

    def get(self, key: K, default: object = None, /) -> object:
        """Return the value of a key, or `default`."""
        return self._parts[hash(key) % len(self._parts)].get(key, default)

    def set(self, key: K, value: V) -> Map[K, V]:
        """Return a mapping in which `key` has `value`."""
        changed, part = self._copy_for(key)
        changed._size += key not in part
        part[key] = value
        # The parts are doubled when the map has grown fourfold, so the cost is amortized.
        if changed._size > len(changed._parts) ** 2 + _SMALL_MAP_ITEMS:
            parts: list[dict[K, V]] = [{} for _ in range(2 * len(changed._parts))]
            for old_part in changed._parts:
                for moved_key, moved_value in old_part.items():
                    parts[hash(moved_key) % len(parts)][moved_key] = moved_value
            changed._parts = parts
        return changed

    def delete(self, key: K) -> Map[K, V]:
        """Return a mapping without `key`.

        Raises:
            KeyError: it is not there.
        """
        changed, part = self._copy_for(key)
        del part[key]
        changed._size -= 1
        return changed

    def _copy_for(self, key: K) -> tuple[Map[K, V], dict[K, V]]:
        """Return a copy, and the one dictionary that it does not share: that of `key`."""
        copy: Map[K, V] = object.__new__(Map)
        copy._parts = self._parts.copy()
        copy._size = self._size
        number = hash(key) % len(self._parts)
        part = copy._parts[number] = self._parts[number].copy()
        return copy, part
