"""Lists the files whose content a deployment sends, apart from those that services mount."""

from collections.abc import Iterator
from typing import NamedTuple

from stack.compose.resolve import Resolved
from stack.compose.tree import Mark


class NamedFile(NamedTuple):
    """An absolute path, and the setting that names it."""

    path: str
    mark: Mark
    key: str


def named_files(resolved: Resolved) -> Iterator[NamedFile]:
    """Yield the files of secrets and configs, and those with variables or labels of services."""
    for kind in ("secrets", "configs"):
        for name in resolved.root.entries_at(kind):
            if file := resolved.root.below(kind).below(name).get("file"):
                yield NamedFile(file.text, file.mark, f"{kind}.{name}.file")
    for name in resolved.root.entries_at("services"):
        service = resolved.whole.below("services").below(name)
        for container in (service, *service.items_at("pre_start")):
            for item in container.items_at("env_file"):
                yield NamedFile(item.text_at("path"), item.mark, f"services.{name}.env_file")
            for item in container.items_at("label_file"):
                yield NamedFile(item.text, item.mark, f"services.{name}.label_file")
