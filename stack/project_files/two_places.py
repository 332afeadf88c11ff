"""Keeps a deployment from choosing by itself between a volume and a directory that both have data.

The deployment is refused until the user has chosen, with ``--use-directory`` or ``--use-volume``.
The place that is not chosen keeps its files: a volume's data is set aside under another name, and a
directory is "passed over", which means that its files no longer count as data of the path.

`recorded` calls this module for every volume that has data.
"""

from shlex import quote
from typing import Final

from msgspec.structs import replace

from stack.project_files.facts import Node
from stack.project_files.layout import InVolume, Layout, Taken, some

FOR_EVER: Final = 2**62
"""The time in `PathRecord.passed_over` of a directory that the user has decided against."""


def choose_place(
    layout: Layout, local: str, held: InVolume, node: Node, directory: str
) -> InVolume:
    """Apply the user's choice between a path's volume and a directory, and return the volume.

    The choice is noted in the layout. Without one, the layout gets an error that asks for it.
    """
    use = layout.uses_of(local)[0]
    shown = layout.shown(local)
    there = f"{directory} on {node.name}"
    volume = layout.place_of(held.name)
    if is_named(layout, local, layout.choices.use_directory):
        layout.say("note", use, f"{shown} takes over {there}, and what {volume} has is set aside")
        if held.is_file:  # a file is copied, so the original must not count as data later
            pass_over(layout, local, node, directory, layout.cluster.now_ns())
        return replace(held, taken=Taken(node.id, directory, replaces=True))
    if is_named(layout, local, layout.choices.use_volume):
        layout.say("note", use, f"{shown} is {volume}; {there} stays as it is, and is not used")
        pass_over(layout, local, node, directory, FOR_EVER)
        return held
    instead = (
        f"`stack deploy --use-directory {quote(shown)}` goes on with the directory and sets the"
        f" volume's data aside; `stack deploy --use-volume {quote(shown)}` goes on with the volume"
        " and leaves the directory as it is"
    )
    if layout.undecided:
        instead += f"; give the option for {some(map(layout.shown, layout.undecided))} too"
    layout.undecided.append(local)
    layout.say("error", use, f"two places have data for {shown}, {there} and {volume}", instead)
    return held


def is_named(layout: Layout, local: str, typed: tuple[str, ...]) -> bool:
    """Whether a path is among those that the user has given to an option."""
    return local in map(layout.local, typed)


def pass_over(layout: Layout, local: str, node: Node, directory: str, until_ns: int) -> None:
    """Record that the files which a directory has got until `until_ns` are not the path's data."""
    layout.passed_over.setdefault(local, {})[f"{node.id}:{directory}"] = until_ns


def passed_over_until(layout: Layout, local: str, node: Node, directory: str) -> int:
    """Return the time up to which the files of a directory do not count as data; 0 if all count."""
    record = layout.records.get(local)
    if record is None:
        return 0
    was_used = (record.node_id, record.directory) == (node.id, directory)
    passed_over = {**record.passed_over, **layout.passed_over.get(local, {})}
    until_ns = passed_over.get(f"{node.id}:{directory}", 0)
    return max(until_ns, record.left_at) if was_used else until_ns
