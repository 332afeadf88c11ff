"""Writes YAML with PyYAML, quoting every string that Compose or we would read as another type."""

from typing import Any

import yaml

from stack.compose.yaml_reader import stays_text

_BASE: Any = getattr(yaml, "CSafeDumper", yaml.SafeDumper)
_OLD_BREAKS = frozenset("\x85\u2028\u2029")
"""Line breaks of YAML 1.1 only: other tools need them escaped."""


def write_yaml(value: object) -> str:
    """Return block-style YAML without anchors; keys keep their order."""
    return yaml.dump(value, Dumper=_Dumper, sort_keys=False, allow_unicode=True)


class _Dumper(_BASE):  # type: ignore[misc]  # chosen at run time: the C emitter where it is built
    def ignore_aliases(self, _data: object) -> bool:
        """Repeat shared values instead of using anchors."""
        return True

    def represent_str(self, text: str) -> Any:
        """Also quote what is a string only in YAML 1.1, such as ``1e3`` and ``0o7``."""
        style = None if stays_text(text) else "'"
        if not _OLD_BREAKS.isdisjoint(text):
            style = '"'
        return self.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _Dumper.represent_str)
