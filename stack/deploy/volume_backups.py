"""Backs up the volumes with ``before_deploy`` before a deployment that may change their data.

The managers keep such a backup for the revision that the deployment leaves, and `data_rollback`
returns to both.
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import UTC, datetime
from urllib.parse import quote

from stack.deploy.events import AnyEvent, BackupEvent
from stack.deploy.plan import ObservedStack, Step
from stack.deploy.poller import INTERVAL_S, Poller
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.backup_policy import BEFORE_DEPLOY_LABEL, data_rollback_command
from stack.engine_api.rollout_rules import AS_ROLLED_BACK, BACK_AFTER_FAILURE, PRUNED
from stack.errors import NotConverged, StackError
from stack.translate.stack_spec import StackSpec

_NOT_DEPLOYED = "nothing was deployed for lack of a backup; --no-backup deploys without one"


def volumes_at_risk(wanted: StackSpec, observed: ObservedStack, steps: Sequence[Step]) -> list[str]:
    """Return the volumes with ``before_deploy`` whose data the steps may change for good.

    A ``pre_deploy`` job may change all of them, and a service with another image those it mounts.
    """
    specs = {name: service["Spec"] for name, service in observed.services.items()}
    specs |= {spec["Name"]: spec for spec in wanted.services}
    protected = {
        mount["Source"]
        for spec in specs.values()
        for mount in _mounts(spec)
        if BEFORE_DEPLOY_LABEL in (mount.get("VolumeOptions") or {}).get("Labels", ())
    }
    changes = [step for step in steps if step.kind == "service" and step.action != "keep"]
    if any(step.name in wanted.pre_deploy for step in changes):
        return sorted(protected)
    renewed = (step.request for step in changes if _has_new_image(step))
    return sorted(protected & {mount.get("Source") for spec in renewed for mount in _mounts(spec)})


def back_up(
    client: EngineClient,
    stack: str,
    volumes: Sequence[str],
    lease: str,
    notify: Callable[[AnyEvent], None],
    poller: Poller,
) -> bool:
    """Back up volumes under a stack's lease; return False if none has data yet.

    Raises:
        StackError: there is no backup, and so nothing may be deployed.
    """
    path = f"/stacks/{quote(stack, safe='')}/backups"
    try:
        job_id = client.request("POST", path, body={"Volumes": volumes, "Lease": lease})["ID"]
        if job_id:
            notify(BackupEvent(message=f"Backing up {', '.join(volumes)} before the deployment"))
            follow_backup_job(client, job_id, notify, poller)
    except StackError as error:
        error.add_note(_NOT_DEPLOYED)
        raise
    return bool(job_id)


def follow_backup_job(
    client: EngineClient, job_id: str, notify: Callable[[AnyEvent], None], poller: Poller
) -> None:
    """Notify of the steps of a job that makes or restores backups, until it is done.

    Raises:
        StackError: it failed.
    """
    shown = 0
    while True:
        job = client.volume_job(job_id)
        for step in job["Steps"][shown:]:
            notify(BackupEvent(message=step))
        shown = len(job["Steps"])
        if job["Error"]:
            raise StackError(job["Error"])
        if job["IsDone"]:
            return
        poller.sleep(INTERVAL_S)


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


def _has_new_image(step: Step) -> bool:
    """Whether a service is new, or gets another image."""
    return not step.current or _image(step.request) != _image(step.current["Spec"])


def _image(spec: Json) -> str:
    return str(spec["TaskTemplate"]["ContainerSpec"].get("Image", ""))


def _mounts(spec: Json) -> list[Json]:
    return (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Mounts") or []
