"""Finds the losses of a deployment that only its project shows, and so the managers cannot see.

`stack.deploy.trial` joins them with the managers' own, so that one refusal lists all.
"""

from collections.abc import Sequence

from stack.deploy.planning.plan import Step
from stack.engine.client import EngineClient
from stack.engine_api.losses import Loss
from stack.translate.stack_spec import StackSpec


def project_losses(
    client: EngineClient,
    wanted: StackSpec,
    steps: Sequence[Step],  # noqa: ARG001
) -> tuple[Loss, ...]:
    """Return those losses of a plan that the command has not accepted.

    Every deployment calls this, also one without changes, and some do so more than once.
    """
    losses = [*wanted.losses]

    return client.consent.unaccepted(losses)
