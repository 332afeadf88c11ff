"""The base classes of all structures in the model.

Specs are encoded with the names of the Docker Engine API (``NanoCPUs``), so that the store, the
messages between nodes and the API share one definition. Other objects keep their Python names.

Both are frozen and exempt from Python's cyclic garbage collection (``gc=False``): the model has no
reference cycles, and a full collection over 100,000 tasks would pause the process for 250 ms.
"""

from collections.abc import Mapping
from typing import Any

import msgspec


class SpecStruct(
    msgspec.Struct, frozen=True, kw_only=True, gc=False, omit_defaults=True, rename="pascal"
):
    """A spec or a part of one, encoded with the member names of the Docker Engine API.

    Members with default values are omitted, as with Go's ``omitempty``. A member that the API
    always shows has a default *factory* (see `always`), which msgspec never omits.
    """


class ObjectStruct(msgspec.Struct, frozen=True, kw_only=True, gc=False, omit_defaults=True):
    """A stored object or a part of one."""


def always[T](value: T) -> T:
    """Declare a member whose default value is encoded, too."""
    field: T = msgspec.field(default_factory=lambda: value)
    return field


Labels = Mapping[str, str]
Json = dict[str, Any]


def kept(**members: Any) -> Json:
    """Leave out unset members, as Go's ``omitempty`` does, so that defaults apply."""
    return {name: value for name, value in members.items() if value}
