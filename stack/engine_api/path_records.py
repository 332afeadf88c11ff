"""Defines the table in which the cluster records what each mounted path of a project is.

A path has one record, under its name relative to the project's directory, so it means the same from
every machine. The table outlives ``stack rm``. `stack.project_files` reads it, and writes it
before a deployment changes a service.
"""

from collections.abc import Mapping
from typing import Final, Literal

import msgspec

MOST_RECORDS: Final = 2000
"""The limit for one stack."""

Kind = Literal["files", "volume", "bind"]

Content = Literal["", "empty", "given", "written"]
"""What a node has last seen in the volume of a path, or in an anonymous volume.

"given" means that it has only the files from the project or the image, so another node can create
it anew. "written" is anything else, including data of unknown origin. "" means that no node has
reported it.
"""


class PathRecord(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", omit_defaults=True):
    """What a path of a project is.

    Attributes:
        path: relative to the project's directory, such as ``data/db`` or ``.``.
        kind: "files" travel read-only, a "volume" holds it, or it is a "bind" mount of `directory`.
        volume: the volume that holds the path, or held it before it got another kind.
        is_file: the path is a single file, which lies in the volume under its own name.
        directory: the absolute path on the node `node_id` that is mounted, or was taken over.
        node_id: that node; "" for a bind mount of whatever node a task runs on.
        is_declared: the compose file has asked for the bind mount, with ``host_path: true``.
        left_at: when the data ceased to live in `directory`, in nanoseconds since 1970; else 0.
        mounts: where the last deployment mounted it, each as ``SERVICE:TARGET``.
        passed_over: directories on nodes that had files for the path and are not used, each as
            ``NODE_ID:DIRECTORY``, with the time from which a new file there counts as data again.
    """

    path: str
    kind: Kind
    volume: str = ""
    is_file: bool = False
    directory: str = ""
    node_id: str = msgspec.field(default="", name="NodeID")
    is_declared: bool = False
    left_at: int = 0
    mounts: tuple[str, ...] = ()
    passed_over: Mapping[str, int] = {}
