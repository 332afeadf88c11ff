"""Holds the options of a deployment about mounted paths; `stack.project_files` follows them."""

import msgspec


class PathChoices(msgspec.Struct, frozen=True, kw_only=True):
    """The options of ``stack deploy`` with these names; paths are relative to the project."""

    overwrite: tuple[str, ...] = ()
    use_directory: tuple[str, ...] = ()
    use_volume: tuple[str, ...] = ()
    take_over: bool = False
