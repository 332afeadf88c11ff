"""Words the warning in a task's status about changes of the project that were not delivered.

A delivery copies the project's files into a volume. It withholds changes where containers have
written. `volume_fills` calls this module with the plan of each volume.
"""

import posixpath
import shlex
from collections.abc import Collection, Iterable
from typing import Final

from cluster.executor.fills.fill_record import lies_in
from cluster.executor.fills.fill_rules import DeliveryPlan
from stack.engine_api.extensions import VolumeFill
from stack.engine_api.project_files import shown_path
from stack.engine_api.wording import name_some

_NAMED_FILES: Final = 3


def warnings_of(
    plan: DeliveryPlan, fill: VolumeFill, subpaths: Collection[str], *, is_file: bool
) -> dict[str, str]:
    """Return the warning with its advice, if the container that mounts `subpaths` is affected."""

    def typed(paths: Iterable[str]) -> list[str]:
        """Return paths in the volume as a user types them in the project's directory."""
        inner = (posixpath.join(fill.path, "" if is_file else path) for path in paths)
        valid = (one.encode(errors="replace").decode() for one in inner)
        return [_quoted(shown_path(posixpath.normpath(one))) for one in valid]

    seen = [path for path in plan.withheld if lies_in(path, subpaths)]
    if not seen:
        return {}
    written = name_some(typed(plan.in_the_way), _NAMED_FILES)
    recorded = filter(None, map(plan.record.files.get, plan.in_the_way))
    have = "may have" if any(one.source == "found" for one in recorded) else "have"
    text = (
        f"{name_some(typed(seen), _NAMED_FILES)}: the project's changes were not delivered, as "
        f"containers {have} written {written} in volume {fill.volume}"
    )
    if len(plan.blocked) <= _NAMED_FILES:
        options = " ".join(f"--overwrite {one}" for one in typed(plan.blocked))
        return {text: f"to deliver them anyway, run `stack deploy {options}`"}
    [directory] = typed([posixpath.commonpath(plan.blocked)])
    return {
        text: f"to replace all that containers have written in {directory} with the project's "
        f"files, run `stack deploy --overwrite {directory}`"
    }


def _quoted(path: str) -> str:
    """Return a path as it is typed in a shell, which is to expand a leading ``~``."""
    return f"~{shlex.quote(path[1:])}" if path.startswith("~/") else shlex.quote(path)
