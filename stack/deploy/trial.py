"""Asks the managers what they would refuse of a deployment, and tells it at the files' lines.

Only they know the other stacks, and what a deploy token may do. Nothing is changed.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from stack.check.refusals import refusal_of
from stack.deploy.apply import deployment_request, named_services
from stack.deploy.file_versions import base_of
from stack.deploy.plan import Step, make_plan, services_to_remove_first
from stack.deploy.stack_reader import read_stack
from stack.engine.client import EngineClient
from stack.errors import EngineError, StackError
from stack.translate.stack_spec import StackSpec

_NOT_ASKED = (
    "the managers have not tried the deployment, which takes a newer stackd and the right to "
    "deploy: they may still refuse it for ports or subnets in use, or for a deploy token's limits"
)


class Verdict(msgspec.Struct, frozen=True):
    """What the managers would refuse, each with its place, and what they would warn of."""

    refusals: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()


def try_stack(client: EngineClient, wanted: StackSpec, *, prune: bool) -> tuple[str, ...]:
    """Have the managers try the deployment of a stack; return their warnings.

    Raises:
        StackError: they would refuse it, or an external object is missing.
    """
    steps = make_plan(wanted, read_stack(client, wanted), prune=prune)
    verdict = try_steps(client, wanted, steps, prune=prune)
    if verdict.refusals:
        raise StackError("\n".join(verdict.refusals))
    return verdict.warnings


def foreseen(
    client: EngineClient, wanted: StackSpec, steps: Sequence[Step], *, prune: bool
) -> list[str]:
    """Return as warnings all that the managers would say of a plan, if they can be asked."""
    try:
        verdict = try_steps(client, wanted, steps, prune=prune)
    except EngineError:  # a comparison needs fewer rights than a deployment
        return []
    refusals = (f"{text} (stack deploy fails)" for text in verdict.refusals)
    return [*refusals, *(text for text in verdict.warnings if text != _NOT_ASKED)]


def try_steps(
    client: EngineClient, wanted: StackSpec, steps: Sequence[Step], *, prune: bool
) -> Verdict:
    """Have the managers try the steps of a plan, with its removals."""
    changes = [step for step in steps if step.action in {"create", "update"}]
    if not changes:
        return Verdict()
    first = services_to_remove_first(changes, (one for one in steps if one.action == "remove"))
    request = {**deployment_request(changes, {}), "Remove": sorted(first)}
    answer = client.try_stack(wanted.name, request | named_services(wanted, prune=prune))
    if answer is None:
        return Verdict(warnings=(_NOT_ASKED,))
    names = {(step.kind, step.name): base_of(step.request) for step in changes}
    refusals = (
        refusal_of(
            wanted,
            one["Kind"],
            names.get((one["Kind"], one["Name"]), one["Name"]),
            one["Member"],
            one["Message"],
        )
        for one in answer["Refusals"]
    )
    return Verdict(tuple(refusals), tuple(answer["Warnings"]))
