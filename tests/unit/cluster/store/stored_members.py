"""Lists the members of all stored objects. Run with a release's code, it prints that list."""

from collections.abc import Container
from typing import Any

import msgspec
from msgspec import inspect

from cluster.store.change import Created


def stored_members(without: Container[str] = ()) -> list[str]:
    """One line for each kind and member, except those named and what only they contain."""
    lines: set[str] = set()

    def describe(kind: Any) -> str:
        match kind:
            case inspect.Metadata():
                return describe(kind.type)
            case inspect.StructType():
                for field in kind.fields:
                    if (name := f"{kind.cls.__name__}.{field.name}") not in without:
                        lines.add(
                            f"{name} {field.encode_name}: {describe(field.type)}{default(field)}"
                        )
                return str(kind.cls.__name__)
            case inspect.UnionType():
                return " | ".join(map(describe, kind.types))
            case inspect.DictType():
                return f"{{{describe(kind.value_type)}}}"
            case inspect.CollectionType():
                return f"[{describe(kind.item_type)}]"
            case inspect.LiteralType():
                return repr(kind.values)
            case inspect.EnumType():
                return repr([one.value for one in kind.cls])
        return type(kind).__name__.removesuffix("Type").lower()

    def default(field: inspect.Field) -> str:
        if field.required:
            return ""
        value = field.default_factory() if callable(field.default_factory) else field.default
        return " = ..." if isinstance(value, msgspec.Struct) else f" = {value!r}"

    created: Any = inspect.type_info(Created)
    for kind in created.fields[0].type.types:
        if kind.cls.__name__ not in without:
            lines.add(f"{describe(kind)} {kind.tag}")
    return sorted(lines)


if __name__ == "__main__":
    print("\n".join(stored_members()))
