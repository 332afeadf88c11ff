"""Defines the rules of ``stack check`` about health checks.

Docker Compose ignores an unhealthy container, but a deployment to a cluster waits for each check.
So a check that fails unnoticed on one machine fails every deployment.

A server here is a service that has ports or runs its image's own command. A worker runs another
command in the same image, so it inherits a HEALTHCHECK that was written for the server.
"""

import posixpath
import re
from collections import defaultdict
from collections.abc import Iterator
from typing import Final

from stack.check.project import Project, Section, ServicePart
from stack.check.rule import Found, FoundInService, RuleTable, Severity
from stack.compose.tree import EMPTY
from stack.engine_api.durations import duration_ns
from stack.engine_api.rollout_rules import FIRST_START_S
from stack.errors import ComposeError

_SHORT_START_S: Final = 60  # what a program may need to migrate, or to recover its files
_DEFAULT_INTERVAL_S: Final = 30  # these two are the engine's
_DEFAULT_RETRIES: Final = 3
_OWN_HOST: Final = re.compile(r"LOCALHOST|127\.0\.0\.1|0\.0\.0\.0|\[::1\]")
_WORD: Final = re.compile(r"[\w-]+")

RULES = RuleTable()


@RULES.add(
    "healthcheck",
    Severity.NOTE,
    "Published port without a healthcheck",
    "An update continues as soon as a task is running; without a check, it may not be ready.",
    "add healthcheck: {test: [CMD, ...]}",
)
def _healthcheck(project: Project) -> Found:
    for service in project.services:
        is_checked = service.has("healthcheck") or _dockerfile_check(
            project, project.build_of(service)
        )
        if service.has("ports") and not is_checked:
            text = "no healthcheck: unless the image has one, an update may go on too early"
            yield service.place, text


@RULES.add_for_services(
    "start-interval",
    Severity.WARNING,
    "healthcheck.start_interval",
    "Older Docker Engines do not support this setting.",
    "set a short interval, or upgrade the engines",
)
def _start_interval(service: ServicePart) -> FoundInService:
    check = service.below("healthcheck")
    if check.has("start_interval"):
        text = (
            "needs Docker Engine 25 or newer; tasks on nodes with an older one are checked "
            "at the ordinary interval while they start on empty storage"
        )
        yield check.at("start_interval"), text


@RULES.add_for_services(
    "healthcheck-start",
    Severity.NOTE,
    "Health check with little time to start",
    "A deployment fails if a start takes longer than the check allows, whereas docker compose "
    f"ignores that. Without a start period, a container with a volume gets {FIRST_START_S // 60} "
    "minutes to pass its first check.",
    "set healthcheck.start_period: 5m, which ends with the first check that passes",
)
def _short_start(service: ServicePart) -> FoundInService:
    check = service.below("healthcheck")
    words = {word for text, _ in check.texts("test") for word in _WORD.findall(text)}
    if not words or "NONE" in words or check.is_true("disable"):
        return
    has_volume = any(mount.text("type") == "volume" for mount in service.items("volumes"))
    if has_volume and not _seconds(check, "start_period"):
        return  # such a container gets `FIRST_START_S` to pass its first check
    retries = check.number("retries") or _DEFAULT_RETRIES
    interval_s = _seconds(check, "interval") or _DEFAULT_INTERVAL_S
    limit_s = _seconds(check, "start_period") + retries * interval_s
    # A start period shows that the user knows the start, but a database's recovery takes longer.
    is_chosen = check.has("start_period") and not service.is_database
    if limit_s < _SHORT_START_S and not is_chosen:
        text = f"a deployment fails if it is not healthy after about {limit_s:g} s"
        if not _seconds(check, "start_period"):
            text += ", unless its image declares a volume"
        yield "healthcheck", text


def _seconds(check: Section, key: str) -> float:
    try:
        return duration_ns(check.text(key) or "0") / 1e9
    except ValueError:
        return 0  # the loader reports it


@RULES.add(
    "healthcheck-inherited",
    Severity.NOTE,
    "Worker that may inherit a server's health check",
    "A HEALTHCHECK of the image applies to every command. It fails for a worker that does not "
    "serve. That fails the deployment, whereas docker compose ignores it.",
    "give the service a healthcheck of its own, or healthcheck: {disable: true}",
)
def _inherited(project: Project) -> Found:
    for worker, server in _workers_of_servers(project):
        if not _inherits_server_check(project, worker):
            text = (
                f"it runs another program in the image of {server.name}: if the "
                "HEALTHCHECK of the image asks the server, its deployment fails"
            )
            yield worker.at("command" if worker.has("command") else "entrypoint"), text


@RULES.add(
    "healthcheck-worker",
    Severity.WARNING,
    "Worker with the health check of a server",
    "The Dockerfile's HEALTHCHECK probes a server in the container. A worker that runs no server "
    "never becomes healthy, so its deployment fails.",
    "give the service a healthcheck of its own, or healthcheck: {disable: true}",
    in_deploy=True,
)
def _worker(project: Project) -> Found:
    for worker, server in _workers_of_servers(project):
        if _inherits_server_check(project, worker):
            text = (
                f"it has the HEALTHCHECK of the image of {server.name}, which asks a "
                "server: unless its command answers that, its deployment fails"
            )
            yield worker.at("command" if worker.has("command") else "entrypoint"), text


def _workers_of_servers(project: Project) -> Iterator[tuple[ServicePart, ServicePart]]:
    """Yield each worker that may inherit a health check, with the server of its image."""
    by_image: dict[tuple[str, ...], list[ServicePart]] = defaultdict(list)
    for service in project.services:
        by_image[_image_identity(service)].append(service)
    for services in by_image.values():
        server = next(filter(_is_server, services), None)
        workers = list(filter(_is_worker, services))
        if server is not None and workers and _may_have_check(project, server):
            yield from ((worker, server) for worker in workers)


def _image_identity(service: ServicePart) -> tuple[str, ...]:
    """Return what is equal for services with the same image: its name, or how it is built."""
    if service.has("image"):
        return (service.text("image"),)
    return tuple(service.below("build").text(key) for key in ("context", "dockerfile", "target"))


def _inherits_server_check(project: Project, worker: ServicePart) -> bool:
    """Whether a worker's Dockerfile has a health check that connects to the container itself.

    A job that others wait for does not count, as it may end before the check has failed.
    """
    is_job = worker.name in project.awaited_jobs
    return not is_job and bool(
        _OWN_HOST.search(_dockerfile_check(project, project.build_of(worker)))
    )


def _is_server(service: ServicePart) -> bool:
    has_command = service.has("command") or service.has("entrypoint")
    return service.has("ports") or service.has("expose") or not has_command


def _is_worker(service: ServicePart) -> bool:
    """Whether a service runs its own command without end, and with its image's health check."""
    check = service.below("healthcheck")
    ends = (
        service.deploy.text("mode").endswith("-job")
        or service.below("x-stack").is_true("pre_deploy")
        or service.below("x-stack").has("schedule")
        or service.text("restart") in {"no", "false"}
        or service.deploy.below("restart_policy").text("condition") == "none"
    )
    return not (_is_server(service) or ends or check.has("test") or check.is_true("disable"))


def _may_have_check(project: Project, server: ServicePart) -> bool:
    """Whether a server's image has a HEALTHCHECK; for a pulled image this is a guess."""
    build = project.build_of(server)
    if build.node is EMPTY:
        # Official images have no check. A `test` in the file suggests that the image has none.
        name = server.text("image").removeprefix("docker.io/").removeprefix("library/")
        return "/" in name and not server.below("healthcheck").has("test")
    return bool(_dockerfile_check(project, build))


def _dockerfile_check(project: Project, build: Section) -> str:
    """Return the last HEALTHCHECK of a build's Dockerfile in upper case; "" if it has no check."""
    if not build.has("context") and not build.has("dockerfile_inline"):
        return ""
    text = build.text("dockerfile_inline") or _dockerfile(project, build)
    lines = [line.upper().split() for line in text.replace("\\\n", " ").splitlines()]
    checks = [words for words in lines if words[:1] == ["HEALTHCHECK"]]
    return " ".join(checks[-1]) if checks and checks[-1][1:2] != ["NONE"] else ""


def _dockerfile(project: Project, build: Section) -> str:
    path = posixpath.join(build.text("context"), build.text("dockerfile") or "Dockerfile")
    try:
        return (project.read_file(path) or b"").decode(errors="replace")
    except ComposeError:
        return ""  # the build reports it
