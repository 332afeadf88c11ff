"""Decides what each mounted path of a project becomes: files that travel, a volume or a bind mount.

``stack check``, ``diff`` and ``deploy`` all decide here. The first that applies counts:

1. The file says that the path is on the hosts: a bind mount.
2. The cluster has recorded data for it. That goes on being used (`recorded`).
3. A service of any profile may write to it: a volume. It takes over the data that the node has on
   which ``stack`` runs (`own_node`), and gets the project's files otherwise (`deliveries`).
4. It is only read: it travels in memory, or in a volume of each node if it is too large for that.

A path within one with data is part of that, unless the two have different owners.
`stack.project_files.mounting` applies the decision.
"""

from msgspec.structs import replace

from stack.engine_api.host_paths import is_within
from stack.engine_api.project_files import Entry
from stack.errors import UsageError
from stack.project_files import own_node
from stack.project_files.content import LARGE_READ_ONLY, READ_ONLY, WRITABLE
from stack.project_files.deliveries import plan_deliveries
from stack.project_files.facts import Node
from stack.project_files.layout import IF_ON_HOSTS, Layout, OnHost, in_format_1, some
from stack.project_files.recorded import keep_recorded
from stack.project_files.records import read_records
from stack.project_files.uses import Use
from stack.project_files.volumes import with_keys
from stack.translate.object_names import full_name


def decide(layout: Layout) -> None:
    """Fill in a new layout.

    Raises:
        UsageError: an option names a path that is in no volume.
    """
    layout.uses = [one for one in layout.uses if _is_of_project(layout, one)]
    layout.records = read_records(layout)
    for use in (one for one in layout.uses if one.is_on_hosts):
        layout.data[use.local] = OnHost(use.local, is_declared=True)
    keep_recorded(layout)
    for use in sorted(layout.uses, key=lambda one: (not one.is_data, len(one.local))):
        if layout.holder_of(use.local) or not _is_needed(layout, use):
            continue
        if use.is_data:
            _place(layout, use)
        elif use.local not in layout.sent and not layout.keeps_bind(use):
            _send(layout, use)
    _drop_unneeded(layout)
    _check_choices(layout)
    for local, held in layout.volumes():
        layout.data[local] = with_keys(layout, local, held)
    for local, held in layout.volumes():
        plan_deliveries(layout, local, held)
    for use in (one for one in layout.uses if one.is_enabled):
        held_by = layout.data.get(layout.holder_of(use.local))
        if isinstance(held_by, OnHost):
            _check_bind(layout, use, held_by)
    _say_what_travels(layout)


def _is_of_project(layout: Layout, use: Use) -> bool:
    """Whether a mount stands for a path of the project; some spellings do so by what exists."""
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


def _is_needed(layout: Layout, use: Use) -> bool:
    """Whether a mount is deployed, or decides about one that is."""
    if use.is_enabled or not use.is_data:
        return use.is_enabled
    return any(one.is_enabled for one in layout.uses_of(use.local))


def _drop_unneeded(layout: Layout) -> None:
    """Leave out the data that only services of other profiles mount; its records stay."""
    for local in list(layout.data):
        if not any(one.is_enabled for one in layout.uses_of(local)):
            del layout.data[local]


def _place(layout: Layout, use: Use) -> None:
    """Place a path that may be written and has no data yet, with the cluster's paths in it."""
    local = use.local
    _check_lack(layout, use, had_files=layout.had_files(local))
    if _needs_bind(layout, use):
        return
    for inner in _with_another_owner(layout, local):
        _place(layout, inner)
    held = layout.volume_for(layout.relative(local), is_file=layout.disk.kind(local) == "file")
    layout.data[local] = own_node.without_data(layout, local, held)


def _needs_bind(layout: Layout, use: Use) -> bool:
    """Make a bind mount of a path that no volume can stand for, or refuse it."""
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
    """Return the mounts of the cluster's paths in a directory of the project, as in ``.:/app``.

    Where both have one owner they share a volume, so that files can be renamed between them.
    """
    inner: dict[str, Use] = {}
    for use in sorted(layout.uses_of(local), key=lambda one: len(one.local)):
        is_new = not any(is_within(use.local, one) for one in inner)
        is_below = use.local != local and is_within(use.local, local)
        if is_new and is_below and use.is_data and _is_the_clusters(layout, use.local):
            inner[use.local] = use
    without = [*inner, *layout.below(local)]
    if not inner or own_node.node_with_data(layout, local, without):
        return []
    return [] if layout.disk.read(local, without, WRITABLE).is_empty else list(inner.values())


def _is_the_clusters(layout: Layout, local: str) -> bool:
    if layout.disk.kind(local) == "file":
        return False
    content = layout.read(local, WRITABLE)
    if content.is_empty or content.is_database:
        return True
    return own_node.node_with_data(layout, local, ()) is not None


def _check_lack(layout: Layout, use: Use, *, had_files: bool) -> None:
    """Refuse a missing path that has to exist; warn of an empty one that takes files away."""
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


def _send(layout: Layout, use: Use) -> None:
    """Let a path that is only read travel."""
    local = use.local
    if _needs_bind(layout, use):
        return
    content = layout.read(local, READ_ONLY)
    if content.problem:
        if not own_node.keep_as_bind(layout, local):
            layout.refuse(use, local, content.problem)
        return
    if content.is_large:
        _send_large(layout, local)
        return
    was_bound = any(one.place == use.place for one in layout.facts.binds)
    if content.is_empty:
        _check_lack(layout, use, had_files=layout.had_files(local) or was_bound)
    if not content.entries:
        text = f"{layout.shown(local)} does not exist, so containers get an empty directory"
        layout.say("warning", use, text, f"create it; {IF_ON_HOSTS}")
    layout.say_left_out(use, content)
    entries = content.entries or (Entry(layout.relative(local), "", "directory"),)
    if layout.facts.archive_format < 2:
        entries = tuple(replace(in_format_1(one), is_private=False) for one in entries)
    layout.sent[local] = entries


def _send_large(layout: Layout, local: str) -> None:
    """Let each node have a copy of a large path; one that is too large for that is one volume."""
    path = layout.relative(local)
    is_file = layout.disk.kind(local) == "file"
    if layout.facts.archive_format >= 2 and not layout.read(local, LARGE_READ_ONLY).is_large:
        layout.data[local] = layout.copy_for(path, is_file=is_file)
    else:
        held = layout.volume_for(path, is_file=is_file)
        layout.data[local] = own_node.without_data(layout, local, held)


def _check_choices(layout: Layout) -> None:
    """Refuse the paths of options that would have no effect."""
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
    for path in choices.overwrite:
        local = layout.local(path)
        if layout.holder_of(local) not in volumes:
            raise UsageError(f"--overwrite {path}: it is in no writable mount; they have {known}")
        if layout.disk.kind(local) == "missing" and local in volumes:
            raise UsageError(f"--overwrite {path}: {local} does not exist")


def _check_bind(layout: Layout, use: Use, held: OnHost) -> None:
    """Refuse keys that a bind mount cannot follow, and have a new directory in it created."""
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


def _say_what_travels(layout: Layout) -> None:
    for service in layout.compose.services:
        sent = [one for one in layout.uses if one.service is service and one.local in layout.sent]
        if sent:
            text = f"{service.name} gets {some(layout.shown(one.local) for one in sent)}"
            layout.say("note", sent[0], f"{text} on any node, read-only", news=False)
    for use in layout.uses:
        path = layout.relative(use.local)
        is_new = use.local in layout.sent and path not in layout.facts.sent
        if is_new and path.startswith(("../", "~/")) and use.is_enabled:
            text = f"{layout.shown(use.local)} lies outside the project, and is sent to the cluster"
            layout.say("note", use, text, IF_ON_HOSTS)
