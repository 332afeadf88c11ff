"""Asks the managers for a dry run of a deployment, and reports refusals at the lines of the files.

Only the managers know the other stacks and the limits of a deploy token. Nothing is changed.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import msgspec

from stack.check.refusals import refusal_of
from stack.deploy.apply import deployment_request, named_services
from stack.deploy.data.incomplete_databases import wanted_tasks
from stack.deploy.planning.file_versions import base_of
from stack.deploy.planning.plan import ObservedStack, Step, make_plan, services_to_remove_first
from stack.deploy.planning.running_compose import RunningProject, running_projects, unexplained
from stack.deploy.planning.stack_reader import read_services, read_stack, stack_reads
from stack.deploy.project_losses import project_losses
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.losses import Loss, accept_options, loss_from
from stack.engine_api.project_files import shown_path
from stack.engine_api.rollout_rules import RolloutFailure
from stack.errors import EngineError, StackError, Unaccepted
from stack.translate.stack_spec import StackSpec
lazy from stack.deploy.data.first_fills import check_fills  # few projects need it

_NOT_ASKED = (
    "the managers have not tried the deployment, as that needs permission to "
    "deploy: they may still refuse it for ports or subnets in use, or for a deploy token's limits"
)


class Lack(NamedTuple):
    """A host path or device that nodes lack."""

    message: str
    failure: RolloutFailure  # how the deployment will fail; "" if that is not certain


class Verdict(msgspec.Struct, frozen=True):
    """What the managers would refuse, each with its place, and what they would warn of.

    `losses` has what the command would have to accept, also those of `project_losses`. `lacks` has
    the paths and devices that nodes lack. With `is_denied`, the caller may not ask the managers.
    """

    refusals: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    losses: tuple[Loss, ...] = ()
    lacks: tuple[Lack, ...] = ()
    holders: Mapping[str, list[str]] = {}  # the local network or plain containers behind a text
    is_tried: bool = False
    is_denied: bool = False

    def check(self) -> None:
        """Raise `StackError` if the deployment would be refused."""
        if self.refusals:
            raise StackError("\n".join(self.refusals))
        if self.losses:
            raise Unaccepted(self.losses)


def announce_comparison(
    client: EngineClient,
    wanted: StackSpec,
    expect_images: Callable[[StackSpec, ObservedStack], None] = lambda _wanted, _observed: None,
) -> ObservedStack:
    """Announce the reads of a comparison and its trial, and return the services that run.

    `expect_images` announces the lookups of images, which depend on those services.
    """
    client.read_ahead(
        *stack_reads(client, wanted),
        partial(wanted_tasks, client, wanted.name),
        partial(client.hides_values, wanted.name),
    )
    observed = read_services(client, wanted.name)
    expect_images(wanted, observed)
    return observed


def try_stack(
    client: EngineClient, wanted: StackSpec, *, prune: bool = True, beside_compose: bool = False
) -> tuple[list[Step], Verdict]:
    """Have the managers try the deployment of a stack; return its steps and their verdict.

    With `beside_compose`, the verdict leaves out what a Compose project holds until the stack
    replaces it (`stack.deploy.planning.running_compose`).

    Raises:
        StackError: they would refuse it or a first fill, or an external object is missing.
    """
    announce_comparison(client, wanted)
    observed = read_stack(client, wanted, beside_compose=beside_compose)
    steps = make_plan(wanted, observed, prune=prune)
    verdict = try_steps(client, wanted, steps, prune=prune)
    if beside_compose:
        verdict = _beside_compose(verdict, running_projects(client, wanted))
    verdict.check()
    if observed.unfilled:
        check_fills(client, wanted, observed.unfilled, steps, prune=prune)
    return steps, verdict


def _beside_compose(verdict: Verdict, projects: Sequence[RunningProject]) -> Verdict:
    """Return a verdict without what the notes about Compose projects say.

    A local network of the leader becomes a warning. Only the leader sees whether Compose made it.
    """
    local = [text for text in verdict.refusals if any(held in text for held in verdict.holders)]
    return msgspec.structs.replace(
        verdict,
        refusals=tuple(text for text in verdict.refusals if text not in local),
        warnings=tuple(unexplained((*local, *verdict.warnings), verdict.holders, projects)),
    )


def foreseen(
    client: EngineClient,
    wanted: StackSpec,
    steps: Sequence[Step],
    projects: Sequence[RunningProject],
    *,
    prune: bool,
) -> list[str]:
    """Return the managers' refusals and warnings about a plan, all as warnings for a preview.

    The list is empty if the managers cannot be asked.
    """
    try:
        verdict = try_steps(client, wanted, steps, prune=prune)
    except EngineError:  # a comparison needs fewer rights than a deployment
        return []
    refusals = [f"{text} (stack deploy fails)" for text in verdict.refusals]
    refusals += (
        f"{one.text} (stack deploy fails without {accept_options([one])})" for one in verdict.losses
    )
    lacks = (
        f"{lack.message} (stack deploy fails)" if lack.failure else lack.message
        for lack in verdict.lacks
    )
    texts = [*refusals, *verdict.warnings, *lacks] if verdict.is_tried else []
    return unexplained(texts, verdict.holders, projects)


def pruning_warnings(
    client: EngineClient, wanted: StackSpec, steps: Sequence[Step]
) -> tuple[str, ...]:
    """Return the managers' warnings about a plan that only removes, such as a lost domain."""
    if not any(step.action == "remove" and step.kind == "service" for step in steps):
        return ()
    try:
        answer = client.try_stack(wanted.name, named_services(wanted, prune=True))
    except EngineError:  # the removal itself reports what stands in its way
        return ()
    return tuple(answer["Warnings"]) if answer is not None else ()


def try_steps(
    client: EngineClient,
    wanted: StackSpec,
    steps: Sequence[Step],
    *,
    prune: bool,
    logins: Mapping[str, str] | None = None,
) -> Verdict:
    """Have the managers try the steps of a plan, with its removals.

    Give the services' registry `logins`, even if there are none, once the images are built, pinned
    and stored. The managers then check the images too.

    Raises:
        EngineError: the deploy token may not run one of the images.
    """
    changes = [step for step in steps if step.action in {"create", "update"}]
    losses = list(project_losses(client, wanted, steps))
    if not changes:
        warnings = pruning_warnings(client, wanted, steps)
        return Verdict(warnings=warnings, losses=tuple(losses), is_tried=True)
    request = trial_request(wanted, steps, logins or {}, prune=prune)
    answer = client.try_stack(wanted.name, request, checks_images=logins is not None)
    if answer is None:
        return Verdict(warnings=(_NOT_ASKED,), losses=tuple(losses), is_denied=True)
    # The managers name the version of a secret or config, and the files know its plain name.
    names_in_files = {(step.kind, step.name): base_of(step.request) for step in changes}
    # The managers do not know yet that these volumes will be made of a node's data.
    taken = {shown_path(one.path) for one in wanted.take_overs}
    refusals = []
    for refusal in answer["Refusals"]:
        if shown := refusal.get("Loss"):
            loss = loss_from(shown)
            if loss.kind != "empty" or loss.name not in taken:
                losses.append(loss)
            continue
        kind = refusal["Kind"]
        name = names_in_files.get((kind, refusal["Name"]), refusal["Name"])
        refusals.append(refusal_of(wanted, kind, name, refusal["Member"], refusal["Message"]))
    lacks = []
    for lack in answer.get("Lacks", ()):
        if lack["Path"] not in wanted.created_paths:
            message = refusal_of(wanted, "service", lack["Name"], lack["Member"], lack["Message"])
            lacks.append(Lack(message, lack["Failure"]))
    return Verdict(
        refusals=tuple(refusals),
        warnings=tuple(answer["Warnings"]),
        losses=tuple(losses),
        lacks=tuple(lacks),
        holders=answer.get("Holders", {}),
        is_tried=True,
    )


def trial_request(
    wanted: StackSpec, steps: Sequence[Step], logins: Mapping[str, str], *, prune: bool
) -> Json:
    """Return the request with which the managers try the steps of a plan, with its removals."""
    changes = [step for step in steps if step.action in {"create", "update"}]
    first = services_to_remove_first(changes, (one for one in steps if one.action == "remove"))
    request = {**deployment_request(changes, logins), "Remove": sorted(first)}
    return request | named_services(wanted, prune=prune)
