"""Plugs previews into the core; their removal builds on volumes, the registry, logs and proxy."""

from typing import Final

from cluster.features.interface import Feature, ManagerContext
from cluster.features.previews import routes, rules
from cluster.features.previews.admission import ADMISSION
from cluster.features.previews.leader import PreviewRemover


def _on_manager(manager: ManagerContext) -> None:
    remover = PreviewRemover(manager)
    manager.duties += remover.expire, remover.remove


PREVIEWS: Final = Feature(
    name="previews",
    routes=routes.ROUTES,
    admission=ADMISSION,
    on_restore=lambda tx, _: rules.end_restored(tx),
    on_manager=_on_manager,
)
