"""Lets one feature replace a part of the core, and refuses a second one that tries the same."""


class ExtensionPoint[T]:
    """A part of a core object that has a default until a feature provides its own.

    Features do so while a node starts. Where several may contribute, the core has a list instead.
    """

    def __init__(self, default: T) -> None:
        self._value = default
        self._is_provided = False

    @property
    def value(self) -> T:
        """What a feature has provided, or else the default."""
        return self._value

    def provide(self, value: T) -> None:
        """Replace the default. A second call is a bug, as it would disable the first feature."""
        assert not self._is_provided, f"another feature has already provided {self._value!r}"
        self._value = value
        self._is_provided = True
