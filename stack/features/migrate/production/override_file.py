"""Makes the text of a project's override file. It adds only what the user's files leave open."""

import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from stack.check.project import Project, ServicePart
from stack.check.traefik_routes import http_line
from stack.compose.jobs import is_job
from stack.engine_api.extensions import HttpRoute

_RETIRED_PROFILE: Final = "replaced-proxy"
_HEAD: Final = (
    "# 'stack migrate' has written this file. Change it as you like, and keep it with the project.",
    "# 'stack deploy' reads it after the default files. If you give -c, name it last.",
)
_PROTECTION: Final = {
    "backups": "1  # on so many other servers",
    "every": "5m  # the writes of this time are lost with a server",
    "before_deploy": "true  # for 'stack rollback --with-data'",
    "failover_after": "2m  # services with data also stop while most managers are down for so long",
}


def override_text(
    project: Project, routes: Mapping[str, Sequence[HttpRoute]], retired: Collection[str]
) -> str:
    """Return the file; `routes` are by service, and `retired` are the services of the old proxy."""
    lines = [*_HEAD, *_protection(project)]
    services: list[str] = []
    jobs: list[str] = []
    for service in project.services:
        section = jobs if is_job(service.node) else services
        if settings := list(_settings(service, routes.get(service.name, ()), retired)):
            section.append(f"  {json.dumps(service.name)}:")
            section += (f"    {line}" for line in settings)
    lines += ["services:", *services] if services else ["services: {}"]
    lines += ["jobs:", *jobs] if jobs else []
    return "\n".join([*lines, ""])


def _protection(project: Project) -> Iterator[str]:
    given = project.root.below("x-stack").below("volumes")
    missing = [f"    {key}: {value}" for key, value in _PROTECTION.items() if not given.has(key)]
    if missing and given.number("backups") != 0:
        yield from ("x-stack:", "  volumes:", *missing)


def _settings(
    service: ServicePart, routes: Sequence[HttpRoute], retired: Collection[str]
) -> Iterator[str]:
    if service.name in retired:
        yield f"profiles: !override [{_RETIRED_PROFILE}]  # the built-in proxy has replaced it"
        return
    if routes and not service.below("x-stack").has("http"):
        yield http_line(routes)
    if needed := [name for name, _ in service.below("depends_on").children() if name in retired]:
        yield "depends_on:"
        yield from (f"  {json.dumps(name)}: !reset null" for name in needed)
