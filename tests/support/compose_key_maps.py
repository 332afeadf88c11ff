"""Lists the maps of a compose file, as docs/reference/compose-differences.md has them."""

from collections.abc import Iterator, Mapping

from stack.compose.keys import ROOT, Key


def key_maps(key: Key = ROOT, path: str = "") -> Iterator[tuple[str, Mapping[str, Key]]]:
    """Yield the path of each map, such as ``services.<name>.ports[]``, and the rows of its keys."""
    if key.children is not None:
        yield path, key.children
        if path.endswith(".pre_start[]"):
            return  # the keys below are those of the service
        for name, row in key.children.items():
            is_of_service = path == "jobs.<name>" and name != "triggers"
            if row.status == "applied" and not is_of_service:
                yield from key_maps(row, f"{path}.{name}".lstrip("."))
    if key.each is not None:
        yield from key_maps(key.each, f"{path}.<name>")
    if key.items is not None:
        yield from key_maps(key.items, f"{path}[]")
