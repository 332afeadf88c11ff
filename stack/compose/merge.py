"""Merges compose files by the rules of the Compose Specification.

Works on trees in canonical form.  Mappings are merged key by key, lists get the items that they
lack, scalars are replaced; the key table has the exceptions.  A null does not override an earlier
value, except that of an environment variable.  ``!reset`` removes a key, ``!override`` replaces it
without merging.
"""

from collections.abc import Iterable

from stack.compose.keys import ALL_GPUS, MAX_ITEMS, STEP, Key, Unique
from stack.compose.top_level_keys import gives_way_to_defaults
from stack.compose.tree import (
    EMPTY,
    OVERRIDE,
    RESET,
    Entry,
    Mapping,
    Node,
    Scalar,
    Sequence,
    fail,
    is_null,
    kind_of,
    to_plain,
)


def merge_values(base: Node, override: Node, key: Key, path: str) -> Node:
    """Merge a later value over an earlier one; `finish` removes what ``!reset`` leaves.

    Raises:
        ComposeError: the values have different types.
    """
    if base.tag == RESET or override.tag in (RESET, OVERRIDE) or key.merge == "replace":
        return override
    if is_null(override):
        return base
    if is_null(base) or gives_way_to_defaults(base, override, path):
        return override
    match base, override:
        case Mapping(), Mapping():
            if key.merge == "logging" and _drivers_differ(base, override):
                return override
            return _merge_maps(base, override, key, path)
        case Sequence(), Sequence():
            items = _merge_items(base, override, key, path)
            if len(items) > MAX_ITEMS:
                raise fail(override.mark, path, f"more than {MAX_ITEMS} entries in all files")
            return Sequence(items, base.mark, base.tag)
        case Scalar(), Scalar():
            return override
        case _ if key.merge == "ulimit":
            return override
        case _:
            problem = f"cannot merge {kind_of(override)} over {kind_of(base)} ({base.mark})"
            raise fail(override.mark, path, problem)


def _merge_maps(base: Mapping, override: Mapping, key: Key, path: str) -> Mapping:
    entries = dict(base.entries)
    for name, entry in override.entries.items():
        earlier = entries.get(name)
        if earlier is None or (key.form == "key_values" and is_null(entry.value)):
            entries[name] = entry
        else:
            below = f"{path}.{name}" if path else name
            value = merge_values(earlier.value, entry.value, key.child(name), below)
            mark = earlier.key_mark if value is earlier.value else entry.key_mark
            entries[name] = Entry(mark, value)
    return Mapping(entries, override.mark, base.tag)


def _drivers_differ(base: Mapping, override: Mapping) -> bool:
    drivers = (base.text_at("driver"), override.text_at("driver"))
    return all(drivers) and drivers[0] != drivers[1]


def _merge_items(base: Sequence, override: Sequence, key: Key, path: str) -> tuple[Node, ...]:
    if key.merge == "subnet":
        return _merge_subnets(base, override, key, path)
    if key.form == "gpus" and [ALL_GPUS] in (to_plain(base), to_plain(override)):
        return override.items or base.items
    if key.merge == "append" or key.unique != "nothing":
        return _unique(base.items + override.items, key.unique)
    known = {content_of(item) for item in base.items}
    added = {content_of(item): item for item in override.items}
    return (*base.items, *(item for content, item in added.items() if content not in known))


def _merge_subnets(base: Sequence, override: Sequence, key: Key, path: str) -> tuple[Node, ...]:
    """Merge address ranges: the later file's replace the earlier ones of their IP versions.

    A range with the same subnet as an earlier one inherits its other keys.
    """
    assert key.items is not None
    earlier = {item.text_at("subnet"): item for item in base.items}
    replaced_versions = set(map(_ip_version, override.items))
    kept = [item for item in base.items if _ip_version(item) not in replaced_versions]
    later = []
    for index, item in enumerate(override.items):
        same = earlier.get(item.text_at("subnet"))
        later.append(
            item if same is None else merge_values(same, item, key.items, f"{path}[{index}]")
        )
    return (*kept, *later)


def _ip_version(address_range: Node) -> str:
    return "IPv6" if ":" in address_range.text_at("subnet") else "IPv4"


def content_of(node: Node) -> object:
    """A value that is equal for nodes that say the same, in whatever order of keys."""
    if isinstance(node, Scalar):
        return node.text
    if isinstance(node, Sequence):
        return tuple(map(content_of, node.items))
    return frozenset((name, content_of(entry.value)) for name, entry in node.entries.items())


def without_ineffective_nulls(node: Node, base: Node | None, key: Key) -> Node:
    """Remove nulls of a later file that do not override the value of an earlier file."""
    if not isinstance(node, Mapping) or not isinstance(base, Mapping):
        return node
    entries: dict[str, Entry] = {}
    for name, entry in node.entries.items():
        below = base.get(name)
        row = key.child(name)
        keeps = row.merge == "replace" or key.form == "key_values"
        if is_null(entry.value) and not entry.value.tag and not is_null(below) and not keeps:
            continue
        entries[name] = Entry(entry.key_mark, without_ineffective_nulls(entry.value, below, row))
    return Mapping(entries, node.mark, node.tag)


def finish(node: Node, key: Key, finished: Node | None = None) -> Node:
    """Remove keys with ``!reset``, and duplicates from lists that must not have any.

    `finished` is an earlier result for the same place. The parts that it shares with `node` are
    skipped, so a small document costs little, however large the project is that it overrides.
    """
    if node is finished:
        return node
    if isinstance(node, Scalar):
        return Scalar(node.value, node.mark) if node.tag == OVERRIDE else node
    if isinstance(node, Sequence):
        return _finish_list(node, key)
    kept = {name: entry for name, entry in node.entries.items() if entry.value.tag != RESET}
    has_reset = len(kept) < len(node.entries)
    if key.children is None and key.each is None and not has_reset and not node.tag:
        return node
    earlier = finished or EMPTY
    return Mapping(kept, node.mark).map_values(
        lambda name, one: finish(one, key.child(name), earlier.get(name))
    )


def _finish_list(node: Sequence, key: Key) -> Sequence:
    items = node.items
    if key.items is not None and key.items.children is not None:
        row = key.items
        if row.children is STEP:
            _check_tags(items)
        items = tuple(finish(item, row) for item in items)
    return Sequence(_unique(items, key.unique), node.mark)


def _unique(items: tuple[Node, ...], unique: Unique) -> tuple[Node, ...]:
    if unique == "nothing":
        return items
    last: dict[object, Node] = {}
    for position, item in enumerate(items):
        name = _identity(item, unique) or position
        if name not in last or unique != "path":
            last[name] = _keeping_allow(item, last.get(name))  # replaces the earlier one in place
    return tuple(last.values())


def _keeping_allow(item: Node, replaced: Node | None) -> Node:
    """Return a port with the ``x-allow`` of the entry that it replaces, if it has none itself.

    Otherwise listing a port again would open it to everybody, unnoticed.
    """
    if isinstance(replaced, Mapping) and isinstance(item, Mapping):
        allowed = replaced.entries.get("x-allow")
        if allowed is not None and "x-allow" not in item.entries:
            return Mapping({**item.entries, "x-allow": allowed}, item.mark, item.tag)
    return item


def _check_tags(steps: Iterable[Node]) -> None:
    """Refuse tags that would have to change what a `pre_start` step inherits."""
    for step in steps:
        if not isinstance(step, Mapping):
            continue
        for name, entry in step.entries.items():
            if entry.value.tag in (RESET, OVERRIDE):
                problem = f"{entry.value.tag} is not supported in a step: name the value instead"
                raise fail(entry.key_mark, f"pre_start.{name}", problem)


def _identity(item: Node, unique: Unique) -> object:
    """What a later item must share to replace this one; None or "" if none can."""
    if isinstance(item, Scalar):
        text = item.text.partition("=")[0] if unique == "name" else item.text
        return f"={text}" if unique in ("name", "text") else None  # the text may be empty
    source = item.text_at("source")
    target = item.text_at("target")
    match unique:
        case "port":
            address = item.text_at("host_ip") or "0.0.0.0"  # noqa: S104 (a name)
            return address, item.text_at("published"), target, item.text_at("protocol") or "tcp"
        case "target":
            return target or (f"/{source}" if source else "")
        case "secret":
            return target or f"/run/secrets/{source}"
    return item.text_at("path") if unique == "path" else None
