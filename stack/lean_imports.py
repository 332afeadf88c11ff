"""Makes programs start faster: leaves out or delays parts of libraries that they do not need.

`stack`, `stackd` and `stack-netd` share it, and work the same without. What is loaded already stays
as it is, and a later import finds the whole module. docs/decisions/0033 has what each part saves.
"""

from __future__ import annotations

import contextlib
import re
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from types import ModuleType
    from typing import Any

_compile = re.compile


@contextlib.contextmanager
def lazy_patterns() -> Iterator[None]:
    """Have regular expressions compiled at their first use; most of the libraries' have none."""
    re.compile = LazyPattern  # type: ignore[assignment]
    try:
        yield
    finally:
        re.compile = _compile


class LazyPattern:
    """A `re.Pattern` that is compiled at its first use."""

    __slots__ = ("__dict__", "_arguments")

    def __init__(self, pattern: Any, flags: int = 0) -> None:
        self._arguments = (pattern, flags)

    @property  # type: ignore[misc]
    def __class__(self) -> type:  # `re.sub` and the others accept it too
        return re.Pattern

    def __reduce__(self) -> tuple[Any, ...]:  # copies are compiled
        return _compile, self._arguments

    def __getattr__(self, name: str) -> Any:
        value = getattr(_compile(*self._arguments), name)
        self.__dict__[name] = value
        return value


@contextlib.contextmanager
def stand_ins(modules: Mapping[str, Any]) -> Iterator[None]:
    """Give libraries that are imported meanwhile something else for modules that they import.

    None makes a module look missing, for libraries that can do without.
    """
    added = {name: one for name, one in modules.items() if name not in sys.modules}
    sys.modules.update(added)
    try:
        yield
    finally:
        for name in added:
            del sys.modules[name]


class _AnyName(type):
    """The type of a class that has every name that a library may import."""

    __spec__ = None  # every import looks at it

    def __getattr__(cls, name: str) -> Any:
        return cls


class Unused(metaclass=_AnyName):
    """Stands for a module and for the classes in it, which have no instances."""

    def __init__(self, *_: Any, **__: Any) -> None:
        raise NotImplementedError("a library was loaded without this: see stack/lean_imports.py")


def skip_unused_modules() -> None:
    """Have msgspec and PyYAML imported without what the commands of `stack` do not need.

    PyYAML is whole as soon as something asks for more than its parser. But msgspec knows no
    `uuid.UUID` and no `decimal.Decimal`.
    """
    sys.meta_path.insert(0, _LeanFinder())


class _LeanFinder:
    """Finds the two libraries like Python does, and has them loaded by `_load_lean`."""

    def find_spec(self, name: str, path: Any, target: Any = None) -> Any:
        """Return how to import a module; None leaves it to the other finders."""
        if name not in _UNUSED:
            return None
        finders = [finder for finder in sys.meta_path if finder is not self]
        spec: Any = next(filter(None, (one.find_spec(name, path, target) for one in finders)), None)
        if spec is not None:
            load = spec.loader.exec_module
            spec.loader.exec_module = lambda library: _load_lean(load, library)
        return spec


_UNUSED = {
    "msgspec": (
        "decimal",
        "msgspec._json_schema",
        "msgspec.inspect",
        "msgspec.toml",
        "msgspec.yaml",
        "uuid",
    ),
    "yaml": ("base64", "binascii"),
}


def _load_lean(load: Callable[[ModuleType], None], library: ModuleType) -> None:
    """Load a library without modules, or whole if this release of it needs them."""
    # the classes of `datetime`, which defines them in Python first
    import _datetime  # type: ignore[import-not-found]

    others = {"datetime": _datetime, "typing_extensions": None}  # `typing` has all of those
    try:
        with stand_ins(dict.fromkeys(_UNUSED[library.__name__], Unused) | others):
            if library.__name__ == "yaml":
                _load_parser(load, library)
            else:
                load(library)
    except Exception:  # noqa: BLE001 (whatever a future release makes of a stand-in)
        library.__dict__.pop("__getattr__", None)
        for name in [name for name in sys.modules if name.startswith(f"{library.__name__}.")]:
            del sys.modules[name]
        load(library)


def _load_parser(load: Callable[[ModuleType], None], package: Any) -> None:
    """Load what PyYAML parses with; the rest follows when something asks the package for it."""

    def load_rest(name: str) -> Any:
        del package.__getattr__
        load(package)
        return getattr(package, name)

    package.__getattr__ = lambda _: Unused  # the parser in C takes errors of the other parts, too
    import yaml.composer
    import yaml.parser
    import yaml.reader

    with contextlib.suppress(ImportError):  # PyYAML may be built without it
        import yaml._yaml  # noqa: F401
    package.__getattr__ = load_rest
