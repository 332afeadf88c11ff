"""Finds the route of a request in a table, where one row holds all that is specific to a route.

`routes` declares the rows beside their handlers, and `request_handler` looks them up for each
request. A row says whose path it is, what the audit log calls a request, and whether a deploy token
or the dashboard may send it. What a row leaves out is the strict choice: a route is closed to both
until it says otherwise, and one that writes must name its action in the audit log.

A route that names an action counts as a change, whatever its method. Three guards depend on that:
those for pages of other sites, for the dashboard's sessions and for read-only tokens. All ask
`RouteTable.has_effect`.

A path that belongs to the cluster but is not in the table is "page not found", as is a wrong
method; every other path belongs to the local engine.
"""

import functools
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Final, Literal, NamedTuple

from aiohttp import web

from cluster.api.context import RequestContext
from cluster.api.request import ApiRequest
from cluster.runtime.computation import compute

Handler = Callable[[RequestContext, ApiRequest], Awaitable[web.StreamResponse]]

Audit = str | Callable[[Mapping[str, str]], str | None] | None
"""What the audit log calls a request, or a function that returns it for the request's query."""

Owner = Literal["cluster", "node", "both"]
"""Who answers for a path.

- "cluster": the cluster, which then owns all paths that begin with the same word.
- "node": this node or its engine.
- "both": either, and the handler decides by the object.
"""

TokenAccess = Literal["never", "stack", "engine", "here"]
"""Whether a deploy token may send a request, and which node answers it.

- "never": it may not.
- "stack": for objects of its stacks. The leader answers.
- "engine": this node answers, because only its engine is involved.
- "here": this node answers, because the handler itself checks the token against the current state.
"""

DashboardAccess = Literal["never", "look", "act"]
"""Whether the dashboard may send a request.

- "never": it may not.
- "look": the request only reads, and a read-only token may send it too.
- "act": the request changes something, and is allowed if the dashboard's user may do that.

The server takes values and contents out of what "look" returns (`stack.engine_api.redaction`).
"""

NOT_AUDITED: Final = ""
"""For a route with an effect that does not belong in the audit log, such as work for all nodes."""

_READING: Final = ("GET", "HEAD")
_PLACEHOLDERS: Final = {
    "image": r"(?!.*(?:\.\.|//))[a-zA-Z0-9]+(?:[._:/@-]{1,2}[a-zA-Z0-9]+)*",
}
"""Regular expressions for placeholders that match more than one segment of a path."""

_READ_ON_ENGINE: Final = (
    "/images/json",
    "/images/{image}/json",
    "/images/{image}/history",
    "/volumes",
    "/volumes/{image}",
    "/plugins",
    "/plugins/{image}/json",
)
"""The engine's paths without a route that only read. Others export data, count or call servers.

Names are as strict as those of images: the engine decodes them, and then might see another path.
"""


class Route(NamedTuple):
    """A route; ``{id}`` in the pattern stands for one part of a path.

    `audit` is what the audit log calls a request, in the words of the command line, or a function
    that returns it for a request's query; None stands for no effect. With `is_plain` the handler
    itself leaves out values for callers that may not see them, or there are none.
    """

    method: str
    pattern: str
    handler: Handler
    owner: Owner = "cluster"
    audit: Audit = None
    tokens: TokenAccess = "never"
    dashboard: DashboardAccess = "never"
    is_plain: bool = False

    def action(self, query: Mapping[str, str]) -> str:
        """Return what a request asks for, as the audit log names it."""
        return self.effect(query) or f"{self.method} {self.pattern}"

    def effect(self, query: Mapping[str, str]) -> str | None:
        """Return the action's name, `NOT_AUDITED` if it has none, None if it only reads."""
        return self.audit(query) if callable(self.audit) else self.audit

    @property
    def reads_cluster(self) -> bool:
        """Whether the handler reads the cluster's state, which must be current then.

        One that only writes sees the newest state in its transaction, on the leader.  Under
        ``/networks`` every handler looks up first which kind of network is meant.
        """
        return self.owner == "both" or (self.owner == "cluster" and self.method in _READING)


class Routes(list[Route]):
    """The routes of one module."""

    def add(
        self,
        method: str,
        pattern: str,
        *,
        owner: Owner = "cluster",
        audit: Audit = None,
        tokens: TokenAccess = "never",
        dashboard: DashboardAccess = "never",
        is_plain: bool = False,
    ) -> Callable[[Handler], Handler]:
        """Return a decorator that adds a `Route` to the handler below it."""

        def add(handler: Handler) -> Handler:
            self.append(Route(method, pattern, handler, owner, audit, tokens, dashboard, is_plain))
            return handler

        return add


def computed(show: Callable[[RequestContext, ApiRequest], web.StreamResponse]) -> Handler:
    """Make a handler of a function that shows the state; it runs outside the event loop."""

    @functools.wraps(show)
    async def handle(api: RequestContext, request: ApiRequest) -> web.StreamResponse:
        return await compute(lambda: show(api.with_fixed_state(), request))

    return handle


class Match(NamedTuple):
    """The route of a request, and what the named parts of its pattern stand for."""

    route: Route
    parameters: Mapping[str, str]


class RouteTable:
    """All routes of one server."""

    def __init__(self, routes: Iterable[Route]) -> None:
        """Index the routes; an earlier route takes precedence over a later one."""
        self.routes = tuple(routes)
        self._found: dict[tuple[str, str], list[tuple[Route, str]]] = {}
        for route in self.routes:
            name = f"{route.method} {route.pattern}"
            assert route.audit is not None or route.method in _READING, f"{name}: name its action"
            assert route.dashboard != "look" or not route.effect({}), f"{name}: does more than look"
            key = (route.method, _first_word(route.pattern))
            self._found.setdefault(key, []).append((route, _fixed_start(route.pattern)))
        self._words_of_cluster = {
            _first_word(route.pattern) for route in self.routes if route.owner == "cluster"
        }

    def find(self, method: str, path: str) -> Match | None:
        """Return the route for a path without version, None if there is none."""
        for route, start in self._found.get((method, _first_word(path)), ()):
            if not path.startswith(start):  # so that a pattern is compiled only if it may match
                continue
            if (match := _compiled(route.pattern).fullmatch(path)) is not None:
                return Match(route, match.groupdict())
        return None

    def find_for_token(self, method: str, path: str) -> Match | None:
        """Return the route as `find` does, None also if no deploy token may use it."""
        match = self.find(method, path)
        return None if match is None or match.route.tokens == "never" else match

    def has_effect(self, method: str, path: str, query: Mapping[str, str]) -> bool:
        """Whether a request is guarded as a change; an unknown one is."""
        if (match := self.find(method, path)) is not None:
            return match.route.effect(query) is not None
        return method not in _READING or not any(p.fullmatch(path) for p in _SHOWN_BY_ENGINE)

    def is_cluster_path(self, path: str) -> bool:
        """Whether a path without version belongs to the cluster, whatever the engine knows."""
        return _first_word(path) in self._words_of_cluster


def _first_word(path: str) -> str:
    before, _, rest = path.partition("/")
    return "" if before else rest.partition("/")[0]


def _fixed_start(pattern: str) -> str:
    """Return the text with which all paths of a pattern begin."""
    return pattern.partition("{")[0].removesuffix("/?")


@functools.cache
def _compiled(pattern: str) -> re.Pattern[str]:
    def named(match: re.Match[str]) -> str:
        return f"(?P<{match[1]}>{_PLACEHOLDERS.get(match[1], '[^/]+')})"

    return re.compile(re.sub(r"\{(\w+)\}", named, pattern))


_SHOWN_BY_ENGINE: Final = tuple(map(_compiled, _READ_ON_ENGINE))
