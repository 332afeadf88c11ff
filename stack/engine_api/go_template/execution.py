"""Holds the state of a template while it runs: its output, variables and remaining work."""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

from stack.engine_api.go_template.lexer import Token
from stack.engine_api.go_template.printf import MAX_LENGTH, shown
from stack.engine_api.go_template.values import (
    Record,
    TemplateError,
    UnfitValue,
    UnknownMember,
    Value,
    size,
)

_STEP: Final = 50
"""The cost of an action or a call, to which 1 is added for each character read or made."""

_TRIED: Final = 5
"""How many characters a template may read and make while it is checked, per character of it."""

_LEAST_TRIED: Final = 10_000
"""The least such limit, as a short template can pad a word to a long line."""


class Execution:
    """The state of one execution."""

    def __init__(
        self,
        root: Record,
        *,
        missing: Value = None,
        is_limited: bool = False,
        tried: str | None = None,
    ) -> None:
        """Start with the data of a template; with `is_limited`, the work it may do is bounded.

        `tried` is the text of a template that is only checked for errors. As the server has other
        work too, that may take only about as long as parsing the template does.
        """
        self.root = root  # ``$``
        self.dot: Value = root  # the current value, ``.``
        self.missing = missing  # the value of ``.map.name`` if the map has no such name
        self.variables: dict[int, Value] = {}  # by the numbers that the parser gave them
        self.tries_all = tried is not None  # takes every branch, and each loop once
        self._written: list[str] = []
        self._step = _STEP if tried is None else 0  # a check takes each step only once
        self._left: float = math.inf
        if tried is not None:
            self._left = max(_LEAST_TRIED, _TRIED * len(tried))
        elif is_limited:
            self._left = MAX_LENGTH
        self._limit = self._left

    def text(self) -> str:
        """Return what was written."""
        return "".join(self._written)

    def write(self, text: str) -> None:
        """Append to the result."""
        self._written.append(text)
        self._spend(len(text))

    def print(self, value: Value) -> None:
        """Append a value to the result."""
        self.spend((value,))
        self.write("<no value>" if value is None else shown(value))

    def spend(self, values: Iterable[Value]) -> None:
        """Count one step that handles these values.

        Raises:
            UnfitValue: the template does too much.
        """
        if self._left < math.inf:
            self._spend(self._step + sum(map(size, values)))

    def _spend(self, work: int) -> None:
        self._left -= work
        if self._left < 0:
            raise UnfitValue(
                "the template makes too long a text or takes too many steps: the limit is"
                f" {self._limit} characters, with those that its steps handle"
            )

    def variable(self, number: int, token: Token) -> Value:
        """Return the value of the variable that `token` names.

        Raises:
            UnfitValue: its declaration was passed over, in another branch.
        """
        if number not in self.variables:
            raise UnfitValue("undefined variable", token.at)
        return self.variables[number]

    @contextmanager
    def at(self, dot: Value) -> Iterator[None]:
        """Make another value the current one for a while."""
        before = self.dot
        self.dot = dot
        try:
            yield
        finally:
            self.dot = before

    def member(self, value: Value, names: Iterable[str], token: Token) -> Value:
        """Return a member of a member of a value, by the `names` in `token`, outermost first.

        Raises:
            UnknownMember: there is none.
        """
        for name in names:
            if isinstance(value, Record) and name in value.members:
                value = value.members[name]
            elif isinstance(value, Mapping):
                value = value.get(name, self.missing)
            else:
                known = value.members if isinstance(value, Record) else ()
                raise UnknownMember(token.at, token.text.lstrip(")"), known)
        return value

    def call(
        self, value: Value, names: Sequence[str], arguments: Sequence[Value], token: Token
    ) -> Value:
        """Call a method of a value: the last of `names`; see `member`."""
        *path, name = names or [""]
        owner = self.member(value, path, token)
        method = owner.methods.get(name) if isinstance(owner, Record) else None
        if method is None:
            self.member(owner, [name] if name else (), token)
            raise TemplateError("can't give an argument to what is no function", token.at)
        if len(arguments) != 1 or not isinstance(arguments[0], str):
            raise TemplateError(f"{name} has one argument, a string", token.at)
        return method(arguments[0])
