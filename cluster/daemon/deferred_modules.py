"""Puts off modules that libraries import and a daemon does not use; `quick_imports` lists them.

A library that imports such a module gets placeholders for its classes and functions. The first use
of one loads the module after all, so a release of the library that needs it works too.
"""

from __future__ import annotations

import contextlib
import importlib
import sys
from collections.abc import Collection, Iterator
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any


@contextlib.contextmanager
def deferred(names: Collection[str]) -> Iterator[None]:
    """Have these modules loaded at their first use, if they are imported meanwhile.

    A later import finds the whole module. No other thread may import meanwhile. Placeholders can be
    called, asked for attributes, derived from, and given to `isinstance`; they cannot stand for a
    number, a text, or an error in an `except`.
    """
    finder = _Finder(names)
    sys.meta_path.insert(0, finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
        for name in list(finder.empty):
            finder.forget(name)


class _Finder:
    """Finds modules like Python does, and leaves them empty."""

    def __init__(self, names: Collection[str]) -> None:
        self._waiting = set(names)
        self.empty: set[str] = set()

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        """Return how to import a module; None leaves it to the other finders."""
        if name not in self._waiting:
            return None
        self._waiting.remove(name)
        spec = next(filter(None, (f.find_spec(name, path, target) for f in sys.meta_path)), None)
        if spec is not None:
            spec.loader = self  # type: ignore[assignment]
        return spec

    def create_module(self, _: ModuleSpec) -> None:
        """Let Python make a plain module."""

    def exec_module(self, module: ModuleType) -> None:
        """Give the module a placeholder for every name."""
        name = module.__name__

        def attribute(member: str) -> Any:
            if member == "__path__":  # imports ask for it; a package has it already
                raise AttributeError(member)
            is_put_off = name in self.empty and not member.startswith("__")
            return _Placeholder(self, name, member) if is_put_off else self.load(name, member)

        module.__dict__["__getattr__"] = attribute
        self.empty.add(name)

    def load(self, name: str, member: str) -> Any:
        """Return a member of the whole module."""
        self.forget(name)
        return getattr(importlib.import_module(name), member)

    def forget(self, name: str) -> None:
        """Have the next import load the whole module."""
        if name in self.empty:
            self.empty.remove(name)
            del sys.modules[name]


class _Placeholder:
    """A class or function of a module that may not be loaded yet."""

    __slots__ = ("_finder", "_place")

    def __init__(self, finder: _Finder, module: str, member: str) -> None:
        self._finder, self._place = finder, (module, member)

    def _load(self) -> Any:
        return self._finder.load(*self._place)

    def __call__(self, /, *arguments: Any, **named: Any) -> Any:
        return self._load()(*arguments, **named)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):  # `typing` asks every annotation for several
            raise AttributeError(name)
        return getattr(self._load(), name)

    def __instancecheck__(self, value: object) -> bool:
        is_loaded = self._place[0] in sys.modules  # else nothing is of its classes
        return is_loaded and isinstance(value, self._load())

    def __mro_entries__(self, _: object) -> tuple[type]:
        return (self._load(),)

    def __or__(self, _: object) -> _Placeholder:  # this and the next two are for annotations
        return self

    __ror__ = __getitem__ = __or__
