"""Finds the losses of a deployment that only its project shows, and so the managers cannot see.

`stack.deploy.trial` joins them with the managers' own, so that one refusal lists all.
"""

from collections.abc import Sequence

from stack.deploy.data.incomplete_databases import incomplete_databases
from stack.deploy.planning.plan import Step
from stack.engine.client import EngineClient
from stack.engine_api.losses import Loss
from stack.translate.stack_spec import StackSpec


def project_losses(
    client: EngineClient,
    wanted: StackSpec,
    steps: Sequence[Step],
) -> tuple[Loss, ...]:
    """Return those losses of a plan that the command has not accepted.

    Every deployment calls this, also one without changes, and some do so more than once.
    """
    losses = [*wanted.losses]
    staying = (step for step in steps if step.kind == "service" and step.action != "remove")
    service_ids = {step.object_id for step in staying if step.current}
    losses += (loss for _, loss in incomplete_databases(client, wanted, service_ids))

    return client.consent.unaccepted(losses)
