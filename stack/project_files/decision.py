"""Decides what each mounted path of a project becomes: files that travel, a volume or a bind mount.

``stack check``, ``diff`` and ``deploy`` all decide here. The first rule that applies counts:

1. The compose file says that the path is on the hosts: a bind mount.
2. The cluster has recorded data for the path: that data stays in use (`recorded`).
3. A service of any profile may write to the path: a volume. If ``stack`` runs on a node that has
   data at the path, the volume takes that directory over in place (`own_node`). Otherwise it gets
   the project's files (`deliveries`).
4. The path is only read: its files travel, which means that they are sent to the nodes in a secret
   and kept in memory. If they are too large for that, each node keeps them in a volume.

A path within a volume or bind mount is part of that mount. The exception is a path that belongs to
the cluster (it is empty or has containers' data) within a directory with the project's files.

A `Use` is one mount of a path, and `local` is always an absolute path on this machine.
`stack.project_files.mounting` applies the decision.
"""

import posixpath
from collections import Counter
from typing import Final

from stack.compose.tree import fail
from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import MOST_BYTES, Entry
from stack.errors import UsageError
from stack.project_files import own_node
from stack.project_files.content import LARGE_READ_ONLY, READ_ONLY, WRITABLE
from stack.project_files.deliveries import plan_deliveries
from stack.project_files.facts import Node
from stack.project_files.ignored_files import check_read_only
from stack.project_files.layout import IF_ON_HOSTS, InVolume, Layout, OnHost, some
from stack.project_files.line_ends import say_broken_scripts
from stack.project_files.mounting import archive_bytes
from stack.project_files.recorded import keep_recorded
from stack.project_files.records import read_records
from stack.project_files.uses import Use
from stack.project_files.volumes import with_keys
from stack.translate.object_names import full_name

_MOST_MOUNTS: Final = 1500
"""The settings of a service have no room for more mounts of the project, however short they are."""

UNTRUSTED_LINK: Final = (
    "is a link that a container may have made, and it leads out of the directory to which the"
    " container writes"
)


def decide(layout: Layout) -> None:
    """Fill in a new layout.

    Raises:
        UsageError: an option names a path that is in no volume, or a service mounts too many.
    """
    layout.keep_uses(one for one in layout.uses if _is_of_project(layout, one))
    _refuse_too_many(layout)
    layout.records = read_records(layout)
    for use in (one for one in layout.uses if one.is_on_hosts):
        layout.data[use.local] = OnHost(use.local, is_declared=True)
    keep_recorded(layout)
    _refuse_untrusted_links(layout)
    for use in sorted(layout.uses, key=lambda one: (not one.is_data, len(one.local))):
        if layout.holder_of(use.local) or not _is_needed(layout, use):
            continue
        if use.is_data:
            _place_writable(layout, use)
        elif use.local not in layout.sent and not layout.keeps_bind(use):
            _place_read_only(layout, use)
    _drop_unneeded(layout)
    _make_room(layout)
    _check_choices(layout)
    for local, held in layout.volumes():
        layout.data[local] = with_keys(layout, local, held)
    plan_deliveries(layout)
    for use in (one for one in layout.uses if one.is_enabled):
        held_by = layout.data.get(layout.holder_of(use.local))
        if isinstance(held_by, OnHost):
            _check_bind(layout, use, held_by)
    _say_outside_paths(layout)


def _is_of_project(layout: Layout, use: Use) -> bool:
    """Whether a mount stands for a path of the project.

    For a volume whose device is the path, and for an absolute path, that depends on what the
    cluster has already.
    """
    facts = layout.facts
    compose = layout.compose
    if use.mount.type == "volume":  # with the path as its device
        name = full_name(compose.name, compose.volumes[use.mount.source])
        return name not in facts.volumes and name not in facts.mounted
    if use.path.is_relative or use.wants_volume or use.path.is_on_hosts is False:
        return True
    # An absolute path in the project's directory, as in the output of `stack config`.
    binds = [one for one in facts.binds if one.place == use.place]
    if any(one.source == use.local or one.held_on for one in binds):
        return any(one.held_on for one in binds)
    known = [one.path for one in facts.volumes.values() if one.path]
    if not use.is_data:
        known += facts.sent
    return any(is_within(use.local, layout.local(one)) for one in known)


def _refuse_too_many(layout: Layout) -> None:
    """Refuse at once what the managers would refuse after each path has been read and hashed."""
    counts: Counter[str] = Counter()
    for use in (one for one in layout.uses if one.is_enabled and not one.is_on_hosts):
        counts[use.service.name] += 1
        if counts[use.service.name] > _MOST_MOUNTS:
            problem = f"the service mounts more than {_MOST_MOUNTS} paths of the project"
            way_out = "mount a directory in place of many single files"
            raise fail(use.path.mark, use.path.key, f"{problem}: {way_out}")


def _refuse_untrusted_links(layout: Layout) -> None:
    """Add an error for each mount whose path leads through a container's link, and forget it.

    Storage that services use already stays, as nothing is read or taken over through the link.
    """
    trusted = []
    for use in layout.uses:
        held = layout.data.get(layout.holder_of(use.local))
        is_in_use = held is not None and held.name in layout.facts.mounted
        if isinstance(held, InVolume) and (held.taken or held.has_node_data):
            is_in_use = False
        elif isinstance(held, OnHost):  # the engine follows the links of each new bind mount
            is_in_use = any(one.place == use.place for one in layout.facts.binds)
        link = layout.disk.untrusted_link(use.local, layout.written)
        if not link or is_in_use or layout.keeps_bind(use):
            trusted.append(use)
        elif use.is_enabled:
            text = f"{layout.shown(link)} {UNTRUSTED_LINK}"
            layout.say("error", use, text, "if the link is yours, mount its target instead")
    layout.keep_uses(trusted)


def _is_needed(layout: Layout, use: Use) -> bool:
    """Whether a mount is deployed, or makes a volume of a path that a deployed service mounts."""
    if use.is_enabled or not use.is_data:
        return use.is_enabled
    return any(one.is_enabled for one in layout.uses_of(use.local))


def _drop_unneeded(layout: Layout) -> None:
    """Leave out the data that only services of other profiles mount; its records stay."""
    for local in list(layout.data):
        if not any(one.is_enabled for one in layout.uses_of(local)):
            del layout.data[local]


def _place_writable(layout: Layout, use: Use) -> None:
    """Add to `layout.data` a path that may be written and has no data yet.

    Paths within it that belong to the cluster are placed first, in volumes of their own.
    """
    local = use.local
    _report_missing_files(layout, use, had_files=layout.had_files(local))
    if _bind_or_refuse_if_special(layout, use):
        return
    for inner in _with_another_owner(layout, local):
        _place_writable(layout, inner)
    held = layout.volume_for(layout.relative(local), is_file=layout.disk.kind(local) == "file")
    layout.data[local] = own_node.place_new_volume(layout, local, held)


def _bind_or_refuse_if_special(layout: Layout, use: Use) -> bool:
    """Settle a path that no volume can stand for, and return whether this is such a path.

    It becomes a bind mount in the layout if this node can provide it, and gets an error otherwise.
    """
    if use.is_propagated:
        problem = f"is mounted with propagation {use.mount.propagation}"
    elif layout.disk.kind(use.local) == "special":
        problem = "is a socket, device or pipe"
    else:
        return False
    if not own_node.keep_as_bind(layout, use.local):
        layout.refuse(use, use.local, problem)
    return True


def _with_another_owner(layout: Layout, local: str) -> list[Use]:
    """Return the mounts of paths within `local` that need volumes of their own.

    Such a path belongs to the cluster while `local` belongs to the project, as a database's
    directory does below ``.:/app``. If `local` belongs to the cluster too, they share a volume, so
    that files can be renamed between them.
    """
    inner: dict[str, Use] = {}
    for use in sorted(layout.uses_of(local), key=lambda one: len(one.local)):
        is_new = not any(is_within(use.local, one) for one in inner)
        is_below = use.local != local and is_within(use.local, local)
        if is_new and is_below and use.is_data and _belongs_to_cluster(layout, use.local):
            inner[use.local] = use
    without = [*inner, *layout.below(local)]
    if not inner or own_node.node_with_data(layout, local, without):
        return []
    return (
        []
        if layout.disk.read(local, without, WRITABLE, layout.written).is_empty
        else list(inner.values())
    )


def _belongs_to_cluster(layout: Layout, local: str) -> bool:
    """Whether a directory is empty, holds a database, or may have containers' data on this node."""
    if layout.disk.kind(local) == "file":
        return False
    content = layout.read(local, WRITABLE)
    if content.is_empty or content.is_database:
        return True
    return own_node.node_with_data(layout, local, ()) is not None


def _report_missing_files(layout: Layout, use: Use, *, had_files: bool) -> None:
    """Add an error for a missing path that has to exist, or a warning for an empty one.

    `had_files` says that a running service has files there, which it would lose.
    """
    local = use.local
    shown = layout.shown(use.local)
    must_exist = any(one.path.must_exist and is_within(one.local, local) for one in layout.uses)
    if layout.disk.kind(local) == "missing" and (had_files or must_exist):
        why = "the running service has files there" if had_files else "create_host_path is false"
        instead = f"bring the files here, or create an empty directory; {IF_ON_HOSTS}"
        layout.say("error", use, f"{shown} does not exist here, and {why}", instead)
    elif had_files and layout.read(local, READ_ONLY).is_empty:
        text = f"{shown} is empty here, so the running service loses the files that it has there"
        layout.say("warning", use, text, "deploy from a directory that has them")


def _place_read_only(layout: Layout, use: Use) -> None:
    """Add the files of a path that is only read to `layout.sent`; they are sent later.

    A large path becomes a volume instead. An unreadable one becomes a bind mount or is refused.
    """
    local = use.local
    if _bind_or_refuse_if_special(layout, use):
        return
    content = layout.read(local, READ_ONLY)
    if content.problem:
        if not own_node.keep_as_bind(layout, local):
            layout.refuse(use, local, content.problem)
        return
    if content.is_large:
        _place_large(layout, local)
        return
    was_bound = any(one.place == use.place for one in layout.facts.binds)
    if content.is_empty:
        _report_missing_files(layout, use, had_files=layout.had_files(local) or was_bound)
    if not content.entries:
        text = f"{layout.shown(local)} does not exist, so containers get an empty directory"
        is_file = _is_named_like_file(local)  # which no directory can replace
        layout.say("warning", use, text, f"create it; {IF_ON_HOSTS}", in_deploy=is_file)
    elif layout.disk.kind(local) == "directory" and layout.had_files(local):
        running = layout.cluster.sent_files(layout.relative(local))
        lacking = (one for one in running if layout.disk.kind(f"{local}/{one}") == "missing")
        removed = [one for one in lacking if not layout.holder_of(f"{local}/{one}")]
        check_read_only(layout, use, local, removed, content.entries)
    layout.say_left_out(use, content)
    say_broken_scripts(layout, use, content)
    entries = content.entries or (Entry(layout.relative(local), "", "directory"),)
    layout.sent[local] = entries


def _place_large(layout: Layout, local: str) -> None:
    """Give a large read-only path a volume on each node, or a single volume if it is huge."""
    path = layout.relative(local)
    is_file = layout.disk.kind(local) == "file"
    if not layout.read(local, LARGE_READ_ONLY).is_large:
        layout.data[local] = layout.copy_for(path, is_file=is_file)
    else:
        held = layout.volume_for(path, is_file=is_file)
        layout.data[local] = own_node.place_new_volume(layout, local, held)


def _make_room(layout: Layout) -> None:
    """Treat the largest read-only paths as large, until the others fit into one request.

    Deliveries get the room that is left. They do not count here, because they are sent only when
    they have changed, and a read-only path must stay what it is from one deployment to the next.
    """
    if not layout.sent:
        return
    sizes = {
        local: sum(len(one.content) + len(one.path) for one in entries)
        for local, entries in layout.sent.items()
    }
    layout.room_bytes = MOST_BYTES - archive_bytes(layout)
    for local in sorted(sizes, key=lambda one: (-sizes[one], one)):
        if layout.room_bytes >= 0:
            return
        if local not in layout.sent:  # it lies within a larger one
            continue
        for inner in [one for one in layout.sent if is_within(one, local)]:
            del layout.sent[inner]
        _place_large(layout, local)
        if sum(map(sizes.__getitem__, layout.sent)) <= MOST_BYTES:  # only now can they fit
            layout.room_bytes = MOST_BYTES - archive_bytes(layout)


def _check_choices(layout: Layout) -> None:
    """Raise `UsageError` if an option such as ``--overwrite`` names a path it cannot affect."""
    choices = layout.choices
    volumes = {local: held for local, held in layout.volumes() if not held.is_copy}
    known = some(map(layout.shown, volumes)) or "none"
    for option, typed in (("directory", choices.use_directory), ("volume", choices.use_volume)):
        for path in (one for one in typed if layout.local(one) not in volumes):
            raise UsageError(f"--use-{option} {path}: no writable mount has it; they have {known}")
    for path in choices.use_directory:
        if layout.local(path) in map(layout.local, choices.use_volume):
            raise UsageError(f"{path} is given to --use-directory and --use-volume: choose one")
        held = volumes[layout.local(path)]
        in_cluster = layout.known(held)
        if held.taken is None and not (in_cluster and in_cluster.directory):
            raise UsageError(
                f"--use-directory {path}: no directory of a node has data for it: run this in the"
                " project's directory on that node, or send the files here with --overwrite"
            )
    copies = (local for local, held in layout.volumes() if held.is_copy)
    read_only = [one for one in (*layout.sent, *copies) if layout.disk.kind(one) == "directory"]
    for path in choices.overwrite:
        local = layout.local(path)
        is_in_read_only = any(is_within(local, one) for one in read_only)
        if layout.holder_of(local) not in volumes and not is_in_read_only:
            raise UsageError(f"--overwrite {path}: it is in no writable mount; they have {known}")
        if layout.disk.kind(local) == "missing" and local in volumes:
            raise UsageError(f"--overwrite {path}: {local} does not exist")


def _check_bind(layout: Layout, use: Use, held: OnHost) -> None:
    """Add an error for keys of a mount that a bind mount cannot honor.

    If the mount is new and its directory is missing on this node, add it to `layout.created`.
    """
    local = use.local
    holder = layout.holder_of(use.local)
    text = f"{layout.shown(holder)} is a bind mount of {layout.place_of(held.name)}"
    if use.path.is_on_hosts is False:
        layout.say("error", use, f"{text}, as another mount says", "keep one of the two keys")
    elif use.wants_volume:
        layout.say("error", use, f"{text}, and cannot have volume options", "remove them")
    is_new = held.name == holder and all(one.source != local for one in layout.facts.binds)
    if is_new and held.node_id and layout.disk.kind(local) == "missing":
        node = layout.cluster.own_node(local)
        if isinstance(node, Node) and node.id == held.node_id:
            layout.created.add(local)


def _say_outside_paths(layout: Layout) -> None:
    """Add a note on each new read-only path from outside the project."""
    for use in layout.uses:
        path = layout.relative(use.local)
        is_new = use.local in layout.sent and path not in layout.facts.sent
        if is_new and path.startswith(("../", "~/")) and use.is_enabled:
            text = f"{layout.shown(use.local)} lies outside the project, and is sent to the cluster"
            layout.say("note", use, text, IF_ON_HOSTS)


def _is_named_like_file(path: str) -> bool:
    """Whether a name is like ``nginx.conf``, ``.env`` or ``Caddyfile``, and not like ``conf.d``."""
    name = posixpath.basename(path)
    return name.endswith("file") or ("." in name and not name.endswith(".d"))
