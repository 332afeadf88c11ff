"""``stack service create``, ``update`` and ``rollback``: change services without a compose file.

`stack.translate.service_options` applies the options to a spec, `stack.deploy.waiting.converge`
waits.
"""

import math
import os
import shlex
from collections.abc import Callable, Iterable
from copy import deepcopy
from typing import Any

import click
import msgspec

from stack.compose.env_file import decode_env_text, read_raw_env_text
from stack.console.command_context import pass_client, print_warnings
from stack.console.consent import accept_option
from stack.console.files import read_bytes
from stack.console.image_options import IMAGE_OPTIONS, ImageOptions
from stack.console.option_groups import choice_option, option_group, repeated_option, text_option
from stack.console.output.deploy_output import Output, output_of
from stack.console.service_names import find_service
from stack.console.terminal import say
from stack.console.wait_options import timeout_option
from stack.deploy.events import AnyEvent, ObjectEvent, ServiceEvent
from stack.deploy.images.image_digests import image_of
from stack.deploy.images.image_pulls import pull_job_image
from stack.deploy.options import WaitOptions
from stack.deploy.poller import Poller
from stack.deploy.waiting.converge import Mark, converge, mark_now
from stack.deploy.waiting.deployment_status import last_rollout
from stack.deploy.waiting.proxy_delivery import specs_of, wait_for_routes
from stack.deploy.waiting.rollout import RolloutWatch
from stack.deploy.waiting.schedule_status import is_scheduled
from stack.deploy.waiting.task_status import update_state
from stack.deploy.waiting.way_back import add_way_back, service_rollback
from stack.engine.client import EngineClient
from stack.engine.payloads import FileKind, Json, Service, stack_in
from stack.engine_api.rollout_rules import LONGEST_ROLLOUT_S, PAUSED, UNDECIDED
from stack.errors import NotConverged, NotFound, OutOfSequence, RolledBack, StackError, UsageError
from stack.help_layout import SectionedCommand
from stack.translate.service_options import (
    LISTS,
    SETTINGS,
    SWITCHES,
    Changes,
    Many,
    Setting,
    changed_spec,
    read_option,
)

_MAX_DIGITS = 20  # of a 64-bit number
_MODES = ("replicated", "global", "replicated-job", "global-job")
_ATTACHED: tuple[tuple[str, FileKind], ...] = (("Secrets", "secret"), ("Configs", "config"))


_SECTIONS = {
    "Container": ("--env* --entrypoint --user --group* --workdir --hostname --init --tty --stop-*"),
    "Mounts, secrets and configs": "--mount* --secret* --config*",
    "Networking": "--publish* --network* --endpoint-mode --host* --dns*",
    "Placement": ("--constraint* --placement-* --replicas-max-per-node --max-concurrent"),
    "Resources": "--limit-* --reserve-* --generic-* --ulimit* --oom-score-adj",
    "Health checks and restarts": "--health-* --no-healthcheck --restart-*",
    "Updates": "--update-* --accept",
    "Rollbacks": "--rollback-*",
    "Privileges": "--read-only --cap-* --sysctl*",
    "Labels and logs": "--label* --container-label* --log-*",
    "Image": "--resolve-image --with-registry-auth",
}
"""The sections that the help of ``create`` and ``update`` have in common."""


class _Waiting(msgspec.Struct, frozen=True):
    """Whether and how a command waits for the tasks."""

    detach: bool
    quiet: bool
    timeout_s: float

    def wait(self, client: EngineClient, service_id: str, mark: Mark, stack: str = "") -> None:
        """Wait until the tasks run; with a `stack`, the leader watches the update in its name."""
        if self.detach:
            return
        show = _show_failures if self.quiet else output_of().show
        if stack:
            RolloutWatch(client, stack, 0, show, Poller()).follow((), self.timeout_s)
        else:
            converge(client, [service_id], WaitOptions(self.timeout_s, stable_s=0), show, mark=mark)
        specs = specs_of([client.service(service_id)])
        wait_for_routes(client, specs, self.timeout_s, Poller(), show)


_waiting = option_group(
    "waiting",
    _Waiting,
    click.option("-d", "--detach", is_flag=True, help="Do not wait for the tasks."),
    click.option("-q", "--quiet", is_flag=True, help="Show no progress, only failures."),
    timeout_option,
)


_image_options = option_group(
    "images",
    lambda is_unresolved, resolve, with_login: ImageOptions(
        "never" if is_unresolved else resolve, with_login
    ),
    click.option(
        "--no-resolve-image",
        "is_unresolved",
        hidden=True,
        is_flag=True,
        help="Same as --resolve-image never.",
    ),
    *IMAGE_OPTIONS,
)


def _changes_of(*, no_healthcheck: bool, max_concurrent: int | None, **values: Any) -> Changes:
    """Group the values of the options, whose names have underscores."""

    def given(table: Iterable[Setting | Many], ending: str = "") -> dict[str, Any]:
        found = {one.name: values.get(one.name.replace("-", "_") + ending) for one in table}
        return {name: value for name, value in found.items() if value not in (None, ())}

    return Changes(
        replicas=_number(values.pop("replicas")),
        max_concurrent=max_concurrent,
        settings=given((*SETTINGS, *SWITCHES)),
        added=given(LISTS),
        removed=given(LISTS, "_rm"),
        without_healthcheck=no_healthcheck,
    )


def _number(replicas: str | None) -> int | None:
    if replicas is None:
        return None
    if not (replicas.isascii() and replicas.isdigit() and len(replicas) <= _MAX_DIGITS):
        raise UsageError(f"invalid --replicas {replicas!r}: expected an integer")
    return int(replicas)


def _variable(text: str) -> str:
    """Return NAME=VALUE for a bare NAME that the shell has set; return other texts unchanged."""
    value = None if "=" in text else os.environ.get(text)
    return text if value is None else f"{text}={value}"


def _adding(many: Many, *names: str) -> Any:
    """Return the option that adds to a list."""
    return click.option(
        *names,
        many.name.replace("-", "_"),
        type=_variable if many.name == "env" else None,
        multiple=True,
        metavar=many.metavar,
        help=many.help,
    )


def _removing(many: Many) -> Any:
    return repeated_option(f"--{many.name}-rm NAME", f"Undo --{many.adding}. Repeatable.")


_SETTINGS = (
    click.option(
        "--max-concurrent", type=click.IntRange(min=1), help="Maximum number of parallel job tasks."
    ),
    click.option(
        "--no-healthcheck", is_flag=True, help="Disable health checks, including the image's."
    ),
    *(
        click.option(
            f"--{one.name}",
            type=click.Choice(one.choices) if one.choices else None,
            metavar=None if one.choices else one.metavar,
            help=one.help,
        )
        for one in SETTINGS
    ),
    *(
        click.option(
            *filter(None, [one.short]),
            f"--{one.name}/--no-{one.name}",
            default=None,
            help=one.help,
        )
        for one in SWITCHES
    ),
)


@click.command(
    "create",
    cls=SectionedCommand,
    sections={
        "Options": ("--name --replicas --mode --env --publish --mount --network --detach"),
        **_SECTIONS,
    },
    context_settings={"allow_interspersed_args": False},
)
@click.argument("image")
@click.argument("args", nargs=-1)
@text_option("--name TEXT", "Service name. Default: a random one.")
@choice_option("--mode", _MODES, "Service mode.")
@option_group(
    "changes",
    _changes_of,
    *_SETTINGS,
    *(_adding(many, *filter(None, [many.short]), f"--{many.name}") for many in LISTS),
)
@click.option(
    "--env-file",
    "env_files",
    multiple=True,
    type=click.Path(exists=True, dir_okay=False),
    help="File with environment variables: lines of NAME=VALUE, or NAME for the shell's value. "
    "Repeatable.",
)
@_image_options
@_waiting
@accept_option
@pass_client
def create(  # noqa: PLR0913 - one for each option
    client: EngineClient,
    *,
    image: str,
    args: tuple[str, ...],
    name: str,
    mode: str,
    changes: Changes,
    env_files: tuple[str, ...],
    images: ImageOptions,
    waiting: _Waiting,
) -> None:
    """Create a service that runs IMAGE. ARGS replace the image's command."""
    container: Json = {"Image": image}
    if args:
        container["Args"] = list(args)
    spec: Json = {"TaskTemplate": {"ContainerSpec": container}}
    if name:
        spec["Name"] = name
    texts = ((decode_env_text(read_bytes(file)), file) for file in env_files)
    files = (read_raw_env_text(text, file, os.environ.get) for text, file in texts)
    variables = [f"{key}={value}" for one in files for key, value in one.items()]
    variables += changes.added.get("env", ())  # later ones win
    changes = msgspec.structs.replace(changes, added={**changes.added, "env": variables})
    spec = _with_file_ids(client, changed_spec(spec, changes))
    spec["Mode"] = _mode(mode, changes.replicas, changes.max_concurrent)
    mark = Mark(began=0, since=0) if waiting.detach else mark_now(client, ())
    service_id, warnings = client.create_service(*images.of_one(client, spec, is_new=True))
    print_warnings(warnings)
    say(service_id)
    waiting.wait(client, service_id, mark)


@click.command(
    "update",
    cls=SectionedCommand,
    sections={
        "Options": ("--image --args --replicas --env-add --env-rm --force --detach"),
        **_SECTIONS,
    },
)
@click.argument("service", metavar="SERVICE")
@click.option("--image", help="New image.")
@click.option("--args", "arguments", help="New command, split like in a shell.")
@click.option("--force", is_flag=True, help="Replace the tasks even if nothing changes.")
@click.option(
    "--rollback", "is_rollback", is_flag=True, hidden=True, help="Roll back to the previous spec."
)
@option_group(
    "changes",
    _changes_of,
    *_SETTINGS,
    *(option for many in LISTS for option in (_removing(many), _adding(many, f"--{many.adding}"))),
)
@_image_options
@_waiting
@accept_option
@pass_client
def update(  # noqa: PLR0913 - one for each option
    client: EngineClient,
    *,
    service: str,
    image: str | None,
    arguments: str | None,
    force: bool,
    is_rollback: bool,
    changes: Changes,
    images: ImageOptions,
    waiting: _Waiting,
) -> None:
    """Update a service.

    Its update policy controls how tasks are replaced. Only a new image is resolved to a digest.
    Use --with-registry-auth on its own to update the stored registry login.
    """
    is_change = changes != Changes() or images.with_login or force
    is_change = is_change or image is not None or arguments is not None
    if is_rollback and is_change:
        raise UsageError("--rollback cannot be combined with other changes")
    if not (is_rollback or is_change):
        raise UsageError("nothing to change: see 'stack service update --help' for options")

    def new_spec(found: Service) -> tuple[Json, str]:
        spec = deepcopy(found["Spec"])
        template = spec["TaskTemplate"]
        if image is not None:
            template["ContainerSpec"]["Image"] = image
            (template.get("Placement") or {}).pop("Platforms", None)  # those of the old image
        if arguments is not None:
            template["ContainerSpec"]["Args"] = read_option("args", shlex.split, arguments)
        if force:
            template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
        spec["Mode"] = _with_task_counts(service, spec.get("Mode") or {}, changes)
        spec = _with_file_ids(client, changed_spec(_with_network_names(client, spec), changes))
        return images.of_one(client, spec, is_new=image is not None)

    _apply(client, service, None if is_rollback else new_spec, waiting)


@click.command("rollback")
@click.argument("service", metavar="SERVICE")
@_waiting
@accept_option
@pass_client
def rollback(client: EngineClient, service: str, *, waiting: _Waiting) -> None:
    """Roll back a service to its previous spec. A second rollback undoes the first."""
    _apply(client, service, None, waiting)


def _apply(
    client: EngineClient,
    name: str,
    new_spec: Callable[[Service], tuple[Json, str]] | None,
    waiting: _Waiting,
) -> None:
    """Update a service, or roll it back if there is no `new_spec`, and wait."""

    def send(service: Service) -> list[str]:
        service_id = service["ID"]
        version = service["Version"]["Index"]
        if new_spec is None:
            return client.update_service(service_id, version, service["Spec"], rollback="previous")
        timeout_s = math.ceil(min(waiting.timeout_s, LONGEST_ROLLOUT_S))
        return client.update_service(service_id, version, *new_spec(service), timeout_s=timeout_s)

    found = find_service(client, name)
    stack = stack_in(found["Spec"])
    mark = Mark(began=0, since=0) if waiting.detach else mark_now(client, [found["ID"]])
    try:
        warnings = send(found)
    except OutOfSequence:  # the service has changed in between
        warnings = send(client.service(found["ID"]))
    print_warnings(warnings)
    say(name)
    rollout = last_rollout(client, stack) if stack and new_spec and not waiting.detach else {}
    is_watched = rollout.get("Service") == found["Spec"]["Name"] and rollout["State"] in UNDECIDED
    try:
        waiting.wait(client, found["ID"], mark, stack if is_watched else "")
    except NotConverged as error:
        if new_spec is not None and _can_roll_back(client, found, error):
            error.add_note(service_rollback(found["Spec"]["Name"]))
        elif stack:
            add_way_back(error, client, stack)
        raise
    if is_scheduled(found):
        _pull_new_job_image(client, found, waiting)


def _pull_new_job_image(client: EngineClient, before: Service, waiting: _Waiting) -> None:
    """Have a cron job's changed image pulled now, as its login may expire before the next run."""
    job = client.service(before["ID"])
    if image_of(job["Spec"]) != image_of(before["Spec"]):
        pull_job_image(client, job, 0 if waiting.detach else waiting.timeout_s, output_of().show)


def _can_roll_back(client: EngineClient, before: Service, error: NotConverged) -> bool:
    """Whether a rollback would return to the spec `before` the update, and that spec had worked."""
    if isinstance(error, RolledBack) or update_state(before) in PAUSED:
        return False
    now = client.services({"id": [before["ID"]]})
    return any(one.get("PreviousSpec") == before["Spec"] for one in now)


def _show_failures(event: AnyEvent) -> None:
    if not isinstance(event, ObjectEvent | ServiceEvent):
        Output().show(event)


def _mode(mode: str, number: int | None, max_concurrent: int | None) -> Json:
    if max_concurrent is not None and mode != "replicated-job":
        raise UsageError("--max-concurrent requires --mode replicated-job")
    total = 1 if number is None else number
    if mode == "replicated":
        return {"Replicated": {"Replicas": total}}
    if mode == "replicated-job":
        most = max_concurrent or total
        return {"ReplicatedJob": {"MaxConcurrent": most, "TotalCompletions": total}}
    if number is not None:
        raise UsageError(f"--replicas cannot be used with --mode {mode}")
    return {"Global": {}} if mode == "global" else {"GlobalJob": {}}


def _with_task_counts(service: str, mode: Json, changes: Changes) -> Json:
    """Apply --replicas and --max-concurrent to `mode` in place, and return it."""
    job = mode.get("ReplicatedJob")
    if changes.replicas is not None:
        if job is not None:
            job["TotalCompletions"] = changes.replicas
        elif "Replicated" in mode:
            mode["Replicated"] = {"Replicas": changes.replicas}
        else:
            raise StackError(f"cannot scale {service}: it is not a replicated service")
    if changes.max_concurrent is not None:
        if job is None:
            raise StackError(f"--max-concurrent: {service} is not a replicated job")
        job["MaxConcurrent"] = changes.max_concurrent
    return mode


def _with_file_ids(client: EngineClient, spec: Json) -> Json:
    """Add to `spec`, in place, the IDs of the secrets and configs that options name."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    for member, kind in _ATTACHED:
        for item in container.get(member) or ():
            if "name" in item:
                name = item.pop("name")
                try:
                    item[f"{kind.capitalize()}ID"] = client.file(kind, name)["ID"]
                except NotFound:
                    group = "secret" if kind == "secret" else "configs"
                    raise StackError(f"{kind} {name} not found: see 'stack {group} ls'") from None
                item[f"{kind.capitalize()}Name"] = name
    return spec


def _with_network_names(client: EngineClient, spec: Json) -> Json:
    """Replace network IDs by names in place, so that options can name them. The API takes both."""
    spec.pop("Networks", None)  # some of Docker's clients repeat the task's networks here
    networks = spec["TaskTemplate"].get("Networks") or []
    names = {one["Id"]: one["Name"] for one in client.networks()} if networks else {}
    for attachment in networks:
        attachment["Target"] = names.get(attachment["Target"], attachment["Target"])
    return spec
