"""Provides a property that is computed at its first use, and that takes no lock.

On Python 3.11, `functools.cached_property` has one lock for all instances of a class. The event
loop would wait for that lock while a thread of `cluster.runtime.computation` works on another
instance.
"""

from collections.abc import Callable
from typing import Any, Generic, TypeVar

T = TypeVar("T")


class lazy_property(Generic[T]):  # noqa: N801 - a decorator, like `property`
    """Keeps the result of a method in the instance.

    Two threads may both run the method. Both then get the result that was stored first.
    """

    def __init__(self, method: Callable[[Any], T]) -> None:
        self._method = method
        self.__doc__ = method.__doc__

    def __get__(self, instance: object, owner: type | None = None) -> T:
        """Compute the value; later reads find it in the instance, and do not come here."""
        if instance is None:
            return self  # type: ignore[return-value]  # tools inspect the class
        value: T = vars(instance).setdefault(self._method.__name__, self._method(instance))
        return value
