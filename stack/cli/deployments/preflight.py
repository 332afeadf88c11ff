"""Reports what would fail or work differently, before ``stack deploy`` builds or creates anything.

The changed services are checked with those rules of ``stack check`` that call for an action. The
managers also make a trial run of the deployment (`stack.deploy.trial`), in which they ask the nodes
whether they have the mounted paths and devices.
"""

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress

import msgspec

from stack.console.command_context import print_warnings
from stack.deploy.events import AnyEvent, WarningEvent
from stack.deploy.planning.plan import Step
from stack.deploy.trial import Verdict, try_stack, try_steps
from stack.engine.client import EngineClient
from stack.errors import EngineError, StackError, Unschedulable
from stack.translate.stack_spec import StackSpec
lazy from stack.check.deploy_warnings import deploy_warnings, selinux_warnings
lazy from stack.check.rules import check_ignored  # an unchanged stack needs no rules


class Preflight(msgspec.Struct):
    """Judges the steps of one deployment, as often as needed; each warning is shown once."""

    output: Callable[[AnyEvent], None]
    prune: bool
    is_detached: bool  # if so, what nodes lack is only a warning, as a node may join later
    is_dry: bool
    ignored: Collection[str]  # IDs of rules
    insists: bool = False  # on --protect-data, also if the managers cannot be asked
    shown: set[str] = set()

    def __post_init__(self) -> None:
        if self.ignored:
            check_ignored(self.ignored, "deploy")

    def show(self, event: AnyEvent) -> None:
        """Show an event, unless it is a warning that was shown before."""
        if isinstance(event, WarningEvent):
            if event.message in self.shown:
                return
            self.shown.add(event.message)
            if self.is_dry:  # its standard output is for the changes
                print_warnings([event.message])
                return
        self.output(event)

    def before_build(self, client: EngineClient, wanted: StackSpec) -> None:
        """Check a stack before its images are built; this includes all that the managers refuse."""
        steps, verdict = try_stack(client, wanted, prune=self.prune, beside_compose=self.is_dry)
        self._judge(client, wanted, steps, verdict)

    def before_changes(
        self, client: EngineClient, wanted: StackSpec, steps: Sequence[Step]
    ) -> None:
        """Check the planned steps; refusals are left to the deployment, which reports them."""
        verdict = Verdict()
        if any(map(_needs_nodes, steps)):
            with suppress(EngineError):
                verdict = try_steps(client, wanted, steps, prune=self.prune)
        if verdict.refusals:
            verdict = Verdict()
        verdict.check()
        self._judge(client, wanted, steps, verdict)

    def _judge(
        self, client: EngineClient, wanted: StackSpec, steps: Sequence[Step], verdict: Verdict
    ) -> None:
        """Show the warnings about the steps, and fail if nodes lack what tasks need to start."""
        if self.insists and verdict.is_denied:
            raise StackError(
                "--protect-data: the managers cannot check this deployment's data, as that needs"
                " permission to deploy: leave out --protect-data"
            )
        changed = {step.name for step in steps if _is_changed_service(step)}
        rule_warnings = deploy_warnings(wanted, changed, self.ignored, lambda: len(client.nodes()))
        label_warnings = selinux_warnings(wanted, changed, lambda: _has_selinux(client))
        refused = {}  # maps the description of what nodes lack to the failure that it causes
        if not self.is_detached:
            refused = {text: failure for text, failure in verdict.lacks if failure}
        lacks = (text for text, _ in verdict.lacks if text not in refused)
        manager_warnings = verdict.warnings if verdict.is_tried or self.is_dry else ()
        for text in (*rule_warnings, *label_warnings, *manager_warnings, *lacks):
            self.show(WarningEvent(message=text))
        if refused:  # with the exit code that the deployment would have ended with
            kind = StackError if "failed" in refused.values() else Unschedulable
            error = kind("\n".join(refused))
            error.add_note("nothing was deployed; use --detach to deploy the stack anyway")
            raise error


def _has_selinux(client: EngineClient) -> bool:
    """Whether the engine of the connected node uses SELinux; False if a token may not ask."""
    with suppress(EngineError):
        return any("name=selinux" in one for one in client.info().get("SecurityOptions") or ())
    return False


def _is_changed_service(step: Step) -> bool:
    return step.kind == "service" and step.action in {"create", "update"}


def _needs_nodes(step: Step) -> bool:
    """Whether a step may concern storage or devices. Only such steps need a trial run."""
    text = str(step.request) if _is_changed_service(step) else ""
    return any(word in text for word in ("Mounts", '"device', "GenericResources"))
