"""Backs up volumes before a deployment that may change their data.

The specs show which volumes have ``before_deploy``, and the managers say which have their default
policy. Only the former can fail a deployment.

The managers keep such a backup for the revision that the deployment leaves, and `data_rollback`
returns to both.
"""

import contextlib
import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import NamedTuple
from urllib.parse import quote

import msgspec

from stack.deploy.data.job_steps import job_steps
from stack.deploy.events import AnyEvent, BackupEvent, WarningEvent
from stack.deploy.images.image_digests import image_of
from stack.deploy.planning.plan import ObservedStack, Step, task_settings
from stack.deploy.poller import Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, mounts_of
from stack.engine_api.backup_policy import (
    BACKUPS_LABEL,
    BEFORE_DEPLOY_LABEL,
    BackupPolicy,
    data_rollback_command,
    defaults_in,
    policy_in,
)
from stack.engine_api.extensions import schedule_in
from stack.engine_api.rollout_rules import AS_ROLLED_BACK, BACK_AFTER_FAILURE, PRUNED
from stack.engine_api.well_known import EXTENSION_LABEL
from stack.errors import EngineError, NotConverged, NotFound, StackError
from stack.translate.stack_spec import StackSpec

_MAX_LOST_JOBS = 2
"""A backup that an election has ended is begun again so often."""

_NOT_DEPLOYED = "nothing was deployed for lack of a backup; --no-backup deploys without one"


class AtRisk(NamedTuple):
    """The volumes to back up before a deployment.

    Only a deployed policy makes backups. So the managers pass over the `optional` volumes, with a
    warning, if they have had none so far, not even the default.
    """

    required: list[str]
    optional: list[str]
    default: Sequence[str] = ()
    is_asked_for: bool = True  # a file says ``before_deploy``

    def __str__(self) -> str:
        """Name the volumes for users."""
        names = {*self.required, *self.optional, *self.default}
        return ", ".join(sorted(names)) or "anonymous volumes"


def default_volumes(client: EngineClient, stack: str) -> list[str]:
    """Return the volumes that the managers back up by default; other servers have none."""
    try:
        return list(client.request("GET", _path_of(stack))["Default"])
    except EngineError:
        return []


def may_change_data(wanted: StackSpec, observed: ObservedStack, steps: Sequence[Step]) -> bool:
    """Whether some steps may change data for good.

    Any new image and any job may do that: a database is changed over the network, by services that
    do not mount its volume.
    """
    return any(
        _has_new_image(step) or step.name in wanted.pre_deploy or _runs_again(step, observed)
        for step in _changed_services(steps)
    )


def volumes_at_risk(
    wanted: StackSpec,
    observed: ObservedStack,
    steps: Sequence[Step],
    ask_for_default: Callable[[], Sequence[str]],
) -> AtRisk | None:
    """Return the volumes to back up, if the steps `may_change_data`."""
    if not may_change_data(wanted, observed, steps):
        return None
    changes = _changed_services(steps)
    renewed = [step.request for step in changes if _has_new_image(step)]
    has_pre_deploy = any(step.name in wanted.pre_deploy for step in changes)
    deployed = {name: service["Spec"] for name, service in observed.services.items()}
    specs = [*(deployed | {spec["Name"]: spec for spec in wanted.services}).values()]
    protected = _sources_with(BEFORE_DEPLOY_LABEL, specs)
    has_block = any(defaults_in(spec.get("Labels")).before_deploy for spec in specs)
    default = ask_for_default()
    if not protected and not has_block:
        return AtRisk([], [], default, is_asked_for=False) if default else None
    required = protected & _sources_with(BACKUPS_LABEL, deployed.values())
    if not has_block:  # the user may have added the volume's own key for this very release
        required |= protected if has_pre_deploy else _sources_with(BEFORE_DEPLOY_LABEL, renewed)
    return AtRisk(sorted(required), sorted(protected - required), default)


def back_up(
    client: EngineClient,
    wanted: StackSpec,
    volumes: AtRisk,
    lease: str,
    notify: Callable[[AnyEvent], None],
    poller: Poller,
) -> bool:
    """Back up volumes under a stack's lease; return False if none has data yet.

    Raises:
        StackError: a file asks for a backup and there is none, so nothing may be deployed.
    """
    body = {
        "Volumes": volumes.required,
        "Optional": volumes.optional,
        "Declined": _declined(wanted.services),
        "Images": sorted({image_of(spec) for spec in wanted.services}),
        "Lease": lease,
    }

    def make_backup() -> bool:
        answer = client.request("POST", _path_of(wanted.name), body=body, is_repeatable=True)
        if passed_over := answer.get("PassedOver"):
            message = (
                f"{', '.join(passed_over)}: no backup yet, as backups begin with this deployment"
            )
            notify(WarningEvent(message=message))
        if not answer["ID"]:
            return False
        made = AtRisk(answer.get("Volumes", volumes.required), [])
        notify(BackupEvent(message=f"Backing up {made} before the deployment"))
        follow_backup_job(client, answer["ID"], notify, poller)
        return True

    try:
        for _ in range(_MAX_LOST_JOBS):
            with contextlib.suppress(NotFound):  # a job ends with its leader
                return make_backup()
        return make_backup()
    except StackError as error:
        if volumes.is_asked_for:
            error.add_note(_NOT_DEPLOYED)
            raise
        notify(WarningEvent(message=f"deploying without a backup of {volumes}: {error}"))
        return True


def follow_backup_job(
    client: EngineClient, job_id: str, notify: Callable[[AnyEvent], None], poller: Poller
) -> None:
    """Notify of the steps of a job that makes or restores backups, until it is done.

    Raises:
        StackError: it failed.
    """
    for step in job_steps(client, job_id, poller):
        notify(BackupEvent(message=step))


@contextlib.contextmanager
def noting_way_back_with_data(client: EngineClient, stack: str) -> Iterator[None]:
    """Add to the error of a wait the commands that restore the backup from before the deployment.

    Any command may have sent that deployment. After a retry, the backup from before the first
    attempt is named too.
    """
    try:
        yield
    except NotConverged as error:
        with contextlib.suppress(StackError):  # the error of the deployment matters more
            history = client.stack_history(stack)
            for number, backup in _since_first_attempt(history):
                when = _deployment_text(history, number, backup)
                error.add_note(
                    f"`{data_rollback_command(stack, number)}` brings back revision {number} with"
                    f" its data from before {when}; no other rollback restores data"
                )
        raise


def _since_first_attempt(history: Sequence[Json]) -> list[tuple[int, Json]]:
    """Return the backup from before the first attempt, and the newest one if that is another.

    There are none if the last deployment that began with a backup has succeeded since.
    """
    backups = [(one["Number"], backup) for one in history for backup in one.get("Backups", ())]
    if not backups:
        return []
    backups.sort(key=lambda found: datetime.fromisoformat(found[1]["TakenAt"]), reverse=True)
    _, newest = backups[0]
    if newest["Occasion"] == "rollback" or newest.get("HasSucceeded"):
        return []
    first = [found for found in backups if found[1]["Occasion"] == "deploy"][:1]
    return list(dict((*backups[:1], *first)).items())[::-1]


def _deployment_text(history: Sequence[Json], number: int, backup: Json) -> str:
    """Name the deployment that began with the backup of a revision, by its time if it is older."""
    if _deployments_after(history, number) > 1:
        taken_at = datetime.fromisoformat(backup["TakenAt"]).astimezone(UTC)
        return f"the earlier deployment of {taken_at:%Y-%m-%d %H:%M} UTC"
    return "this retry" if backup["Occasion"] == "retry" else "the deployment"


def _deployments_after(history: Iterable[Json], number: int) -> int:
    """Count the revisions after one, except those that only record how a deployment has ended.

    A revision without an author records what a deployment has found, and does not count either.
    """
    later = (one for one in history if one["Number"] > number and one["Author"])
    endings = (AS_ROLLED_BACK, PRUNED, BACK_AFTER_FAILURE.partition("{}")[0])
    return sum(not revision["Message"].startswith(endings) for revision in later)


def _path_of(stack: str) -> str:
    return f"/stacks/{quote(stack, safe='')}/backups"


def _declined(specs: Iterable[Json]) -> list[str]:
    """Return the volumes whose mounts say ``backups: 0``."""
    return sorted({source for source, _, policy in _policies(specs) if policy.is_off})


def _sources_with(label: str, specs: Iterable[Json]) -> set[str]:
    """Return the volumes that get backups on nodes, and whose mounts have a label."""
    mounted = _policies(specs)
    return {source for source, labels, policy in mounted if label in labels and policy.backups}


def _policies(specs: Iterable[Json]) -> Iterator[tuple[str, Json, BackupPolicy]]:
    """Yield the source, the labels and the policy of each mount that has one."""
    for mount in (mount for spec in specs for mount in mounts_of(spec)):
        labels = (mount.get("VolumeOptions") or {}).get("Labels") or {}
        with contextlib.suppress(msgspec.DecodeError):  # Docker Swarm stores any label
            if BACKUPS_LABEL in labels:
                yield mount.get("Source", ""), labels, policy_in(labels)


def _runs_again(step: Step, observed: ObservedStack) -> bool:
    """Whether the update of a service repeats a job, a one-shot program or `pre_start`."""
    spec = step.request
    if schedule_in(spec.get("Labels") or {}):
        return False
    if any(mode.endswith("Job") for mode in spec["Mode"]):
        return True
    settings = (spec.get("Labels") or {}).get(EXTENSION_LABEL, "{}")
    former = step.current["Spec"]
    has_steps = "pre_start" in json.loads(settings)
    runs_once = (spec["TaskTemplate"].get("RestartPolicy") or {}).get("Condition") == "none"
    if not (has_steps or runs_once or step.object_id in observed.completed):
        return False
    if settings != (former.get("Labels") or {}).get(EXTENSION_LABEL, "{}"):
        return True
    return task_settings(former, observed.names) != task_settings(spec, observed.names)


def _changed_services(steps: Sequence[Step]) -> list[Step]:
    return [one for one in steps if one.kind == "service" and one.action in ("create", "update")]


def _has_new_image(step: Step) -> bool:
    """Whether a service is new, or gets another image."""
    return not step.current or image_of(step.request) != image_of(step.current["Spec"])
