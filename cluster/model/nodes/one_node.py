"""Finds the placement constraints that only one node can meet, for the rules of backups."""

from collections.abc import Iterable

from cluster.model.nodes.constraint import parse
from cluster.model.services.service import Service


def is_tied_to_one_node(services: Iterable[Service]) -> bool:
    """Whether a constraint names the one node of these services, perhaps as no other is trusted."""
    placements = filter(None, (service.spec.task_template.placement for service in services))
    return any(names_one_node(text) for placement in placements for text in placement.constraints)


def names_one_node(constraint_text: str) -> bool:
    """Whether only one node can meet a placement constraint."""
    constraint = parse(constraint_text)
    return constraint.is_equal and constraint.key.lower() in ("node.hostname", "node.id")
