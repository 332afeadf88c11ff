"""Holds the options of a deployment about mounted paths; `stack.project_files` follows them."""

import msgspec


class PathChoices(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``stack deploy`` with these names; paths are relative to the project.

    `data_files` is no option. ``stack migrate`` names the single files that hold containers' data
    there, even if they are text or git tracks them. Any other deployment does not know them.
    Nor is `runner_checkout`, the absolute path that a pipeline's runner cleans before each job.
    """

    overwrite: tuple[str, ...] = ()
    use_directory: tuple[str, ...] = ()
    use_volume: tuple[str, ...] = ()
    take_over: bool = False
    data_files: tuple[str, ...] | None = None
    runner_checkout: str = ""
