"""Parses the ``filters`` of list requests, and matches objects against them.

Clients send ``{"label": {"a=b": true}}`` (Go) or ``{"label": ["a=b"]}`` (docker-py and old ones).
An object must match every key. It matches a key if it matches one of the values; of labels it must
have all.
"""

from collections.abc import Container, Mapping
from typing import Any, Final

import msgspec

from cluster.errors import InvalidArgument
from cluster.model.abort_flag import abort_if_asked

_MOST_VALUES: Final = 5000
"""Of one key: each object is compared with all."""


class Filters:
    """The filters of one request."""

    def __init__(self, values: Mapping[str, tuple[str, ...]]) -> None:
        """Take the values by key; use `parse` for those of a request."""
        self._values = values

    @classmethod
    def parse(cls, text: str | None, known: Container[str]) -> Filters:
        """Return the filters in a query parameter; `known` are the keys that the list supports.

        Raises:
            InvalidArgument: not JSON of one of the two forms, or an unknown key.
        """
        with InvalidArgument.wraps("filters: not valid JSON", msgspec.DecodeError, RecursionError):
            tree = msgspec.json.decode(text or "null")
        if tree is None:
            return cls({})
        if not isinstance(tree, dict):
            raise InvalidArgument('filters: expected an object such as {"name": ["web"]}')
        for key in tree:
            if key not in known:
                raise InvalidArgument(f"invalid filter '{key}'")
        return cls({key: _values_of(key, value) for key, value in tree.items()})

    def __contains__(self, key: str) -> bool:
        return bool(self._values.get(key))

    def get(self, key: str) -> tuple[str, ...]:
        """Return the values of a key, none if it is missing."""
        abort_if_asked()
        return self._values.get(key, ())

    def check(self, key: str, allowed: Container[str], expected: str) -> None:
        """Raise `InvalidArgument` for a value of the key that is not allowed."""
        for value in self.get(key):
            if value not in allowed:
                raise InvalidArgument(f"invalid {key} filter: '{value}'; expected {expected}")

    def one_is(self, key: str, *candidates: str) -> bool:
        """Whether the key is missing, or one of its values equals a candidate."""
        values = self.get(key)
        return not values or any(candidate in values for candidate in candidates)

    def one_starts(self, key: str, *candidates: str) -> bool:
        """Whether the key is missing, or a candidate starts with one of its values."""
        values = self.get(key)
        return not values or any(candidate.startswith(values) for candidate in candidates)

    def one_is_part_of(self, key: str, candidate: str) -> bool:
        """Whether the key is missing, or the candidate contains one of its values."""
        values = self.get(key)
        return not values or any(value in candidate for value in values)

    def labels_fit(self, key: str, labels: Mapping[str, str] | None) -> bool:
        """Whether the labels have every ``name`` or ``name=value`` of the key."""
        return all(_has_label(labels or {}, wanted) for wanted in self.get(key))

    def labels_avoid(self, key: str, labels: Mapping[str, str] | None) -> bool:
        """Whether the labels have no ``name`` or ``name=value`` of the key."""
        return not any(_has_label(labels or {}, unwanted) for unwanted in self.get(key))

    def flag(self, key: str) -> bool | None:
        """Return the value of a boolean key, None if it is missing.

        Raises:
            InvalidArgument: any other value.
        """
        values = self.get(key)
        if not values:
            return None
        if set(values) <= {"1", "true", "True"}:
            return True
        if set(values) <= {"0", "false", "False"}:
            return False
        raise InvalidArgument(f"invalid filter '{key}={values[0]}': expected true or false")


def _has_label(labels: Mapping[str, str], wanted: str) -> bool:
    name, is_pair, value = wanted.partition("=")
    return name in labels and (not is_pair or labels[name] == value)


def _values_of(key: str, value: Any) -> tuple[str, ...]:
    # In the object form the keys are the values; what they map to is ignored.
    if isinstance(value, dict | list) and len(value) > _MOST_VALUES:
        raise InvalidArgument(f"filters: {key}: {len(value)} values, the limit is {_MOST_VALUES}")
    if isinstance(value, dict | list) and all(isinstance(item, str) for item in value):
        return tuple(value)
    raise InvalidArgument(f'filters: {key}: expected ["value"] or {{"value": true}}')
