"""Walks directed graphs in linear time, for `service_needs`, `twins` and `sites`."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Set

Edges = Mapping[str, Collection[str]]
"""The vertices to which each vertex leads."""


def reached(first: Iterable[str], edges: Edges, without: Set[str] = frozenset()) -> set[str]:
    """Return the `first` vertices and all to which they lead, on paths `without` some vertices."""
    found = set(first)
    waiting = list(found)
    while waiting:
        new = {other for other in edges.get(waiting.pop(), ()) if other not in without} - found
        found |= new
        waiting += new
    return found


def in_both_directions(edges: Edges) -> Edges:
    """Return the edges together with their opposites."""
    found: defaultdict[str, list[str]] = defaultdict(list)
    for vertex, others in edges.items():
        for other in others:
            found[vertex].append(other)
            found[other].append(vertex)
    return dict(found)


def joined(edges: Edges) -> Iterator[set[str]]:
    """Yield each set of vertices that are connected in any direction, also through others."""
    neighbours = in_both_directions(edges)
    return _components(neighbours, neighbours)


def cycles(edges: Edges) -> Iterator[set[str]]:
    """Yield each set of vertices that all lead to each other, by Kosaraju's algorithm."""
    opposite: defaultdict[str, list[str]] = defaultdict(list)
    for vertex, others in edges.items():
        for other in others:
            opposite[other].append(vertex)
    return _components(reversed(_in_postorder(edges)), opposite)


def _components(order: Iterable[str], edges: Edges) -> Iterator[set[str]]:
    seen: set[str] = set()
    for first in order:
        if first not in seen:
            component = reached([first], edges, without=seen)
            seen |= component
            yield component


def _in_postorder(edges: Edges) -> list[str]:
    """Search depth first, without recursion, as a chain of services may be long."""
    finished: list[str] = []
    seen: set[str] = set()
    path = [("", iter(edges))]  # a root that leads to all vertices
    while path:
        vertex, others = path[-1]
        other = next((other for other in others if other not in seen), None)
        if other is None:
            finished.append(vertex)
            path.pop()
        else:
            seen.add(other)
            path.append((other, iter(edges.get(other, ()))))
    return finished[:-1]
