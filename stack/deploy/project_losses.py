"""Finds the losses of a deployment that only its project shows, and so the managers cannot see.

`stack.deploy.trial` joins them with the managers' own, so that one refusal lists all.
"""

from collections.abc import Iterator, Sequence

from stack.deploy.data.incomplete_databases import incomplete_databases
from stack.deploy.inputs.project_stack import ProjectStack
from stack.deploy.planning.plan import Step
from stack.engine.client import EngineClient
from stack.engine_api.losses import Loss
from stack.engine_api.well_known import IMAGE_LABEL
from stack.translate.object_names import full_image
from stack.translate.stack_spec import StackSpec
lazy from stack.deploy.inputs.lost_variables import lost_variables  # not for unchanged stacks
lazy from stack.deploy.inputs.replaced_env_file import replaced_env_file  # few commands need it


def project_losses(
    client: EngineClient,
    wanted: StackSpec,
    steps: Sequence[Step],
) -> tuple[Loss, ...]:
    """Return those losses of a plan that the command has not accepted.

    Every deployment calls this, also one without changes, and some do so more than once.

    Raises:
        UsageError: the stack is new, and should not be created.
    """
    losses = [*wanted.losses]
    staying = (step for step in steps if step.kind == "service" and step.action != "remove")
    service_ids = {step.object_id for step in staying if step.current}
    losses += (loss for _, loss in incomplete_databases(client, wanted, service_ids))
    if isinstance(wanted, ProjectStack):
        losses += _lost_values(client, wanted, steps)
        if not service_ids:
            wanted.check_new()
    return client.consent.unaccepted(losses)


def _lost_values(
    client: EngineClient, wanted: ProjectStack, steps: Sequence[Step]
) -> Iterator[Loss]:
    """Yield the losses of variables; a preview is meant to have other values than its project."""
    loaded = wanted.loaded
    if loaded.reading is None or wanted.preview_lifetime_s:
        return
    services = [step for step in steps if step.kind == "service" and step.action != "remove"]
    built = {full_image(build.image) for build in loaded.builds}
    running = [step for step in services if step.current]
    rebuilt = {step.name for step in running if built and _image_of(step) in built}
    if rebuilt or any(step.action == "update" for step in services):
        yield from lost_variables(client, loaded.reading, services, rebuilt)
    source = loaded.reading.source
    if source.has_chosen_env_files and not source.is_run_by_compose:
        yield from replaced_env_file(loaded.reading, services)


def _image_of(step: Step) -> str:
    """Return the full name that the files give the image of a service."""
    spec = step.request or step.current["Spec"]
    return full_image((spec.get("Labels") or {}).get(IMAGE_LABEL, ""))
