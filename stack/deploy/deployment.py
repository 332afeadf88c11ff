"""Deploys a stack: compares the files with the cluster, and sends what differs.

The caller creates a `Deployment` with the described stack and calls `run` once.  It returns when
the stack runs as described, or, if detached, when the changes are accepted.  Otherwise it raises a
`StackError`; `NotConverged` and its subclasses say how a deployment ended that was accepted.

What has not changed is not sent, and an unchanged stack needs no lock.  Everything else happens
under the stack's lease, a lock that expires unless it is renewed.  Other clients may have changed
the stack before the lease was granted, so the comparison is repeated under it.

The managers apply all changes in one step or none.

The leader watches the deployment, and completes it or rolls it back, whether or not this process
lives to see it.

Volumes are backed up under the lease, before anything is changed (`volume_backups`).

With `prune`, objects that the files no longer name are removed last, once all services run.  A
pruned service whose published port a new service takes keeps the port until then. If the two cannot
run side by side, the managers remove the old service in the same step as the
changes. They do the same with a service whose storage another service takes over, and without
`prune` they refuse such a deployment.
"""

import contextlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import partial
from http import HTTPStatus
from typing import Protocol

import msgspec

from stack.deploy.apply import Applied, apply, keep, named_services
from stack.deploy.data.incomplete_databases import settle_incomplete_databases, wanted_tasks
from stack.deploy.data.path_table import (
    check_take_overs,
    record_former_paths,
    record_paths,
    take_over,
)
from stack.deploy.data.volume_backups import (
    back_up,
    default_volumes,
    may_change_data,
    noting_way_back_with_data,
    volumes_at_risk,
)
from stack.deploy.events import AnyEvent, WarningEvent
from stack.deploy.images.image_pulls import pull_job_images, pull_new_images
from stack.deploy.inputs.project_stack import ProjectStack
from stack.deploy.inputs.record import inputs_after, remembered, remembered_in
from stack.deploy.lease import StackLease, author
from stack.deploy.options import StackOptions, WaitOptions
from stack.deploy.planning.fixed_settings import volume_mounts
from stack.deploy.planning.plan import (
    ObservedStack,
    Step,
    make_plan,
    outgoing_services,
    services_to_remove_first,
)
from stack.deploy.planning.plan_file import PlanFile, check_plan
from stack.deploy.planning.stack_reader import adopt, first_reads, read_stack, stack_reads
from stack.deploy.poller import Poller
from stack.deploy.project_losses import project_losses
from stack.deploy.stopping.removal import Removal
from stack.deploy.trial import announce_comparison, pruning_warnings, trial_request, try_steps
from stack.deploy.waiting.converge import Mark, converge, mark_now, nanoseconds
from stack.deploy.waiting.failure_details import failure_events
from stack.deploy.waiting.proxy_delivery import specs_of, wait_for_routes
from stack.deploy.waiting.rollout import RolloutWatch
from stack.deploy.waiting.way_back import add_way_back
from stack.engine.client import EngineClient
from stack.engine.payloads import Json
from stack.engine_api.deployment_inputs import DeploymentInputs
from stack.engine_api.losses import NO_CONSENT
from stack.engine_api.rollout_rules import AS_ROLLED_BACK, PRUNED, UNDECIDED
from stack.errors import (
    EngineError,
    NotConverged,
    OutOfSequence,
    StackError,
)
from stack.translate.object_names import stack_label
from stack.translate.stack_spec import StackSpec
lazy from stack.deploy.data.first_fills import check_fills, send_fill  # few deployments need it
lazy from stack.deploy.data.preview_data import copy_data  # few deployments need it

_PRUNE_TIMEOUT_S = 60.0
"""How long a detached deployment waits for the tasks of pruned services to end."""

_REFUSED = (400, 403, 404, 409, 501)
"""The HTTP statuses with which a server refuses what was sent, as opposed to failing itself."""

_PRUNED_AT_ONCE = ("service", "network")
"""Kinds that are pruned at once; secrets and configs stay while a kept revision needs them."""


class Images(Protocol):
    """Pins the images of one deployment, and has the logins with which nodes pull them."""

    def expect(self, wanted: StackSpec, observed: ObservedStack) -> None:
        """Announce the requests of `pinned`; only the services have been observed."""
        ...

    def pinned(self, wanted: StackSpec, observed: ObservedStack) -> StackSpec:
        """Return the stack with pinned images; registries are queried once."""
        ...

    def refresh(self) -> None:
        """Forget the responses of registries."""
        ...

    def logins(self, services: Iterable[Json]) -> dict[str, str]:
        """Return the encoded login at the registry of each service's image, by service name."""
        ...


class DeployOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of a deployment; `plan` limits it to the changes of a saved plan.

    The last four members are hooks, in the order of their calls. `judge` checks the files, and
    raises an error for mistakes in them. `foresee` gets the steps, and may warn of them or refuse
    them. Both are skipped if nothing changes. `store` gets the steps in any case, and gives the
    managers the images. `renew` discards the data of anonymous volumes, under the lease.
    """

    images: Images
    waiting: WaitOptions
    plan: PlanFile | None = None
    stack: StackOptions = StackOptions()
    data_from: str = ""  # the stack whose backups fill a new preview
    report_wait: Callable[[str], None] = lambda _: None  # if another client holds the lease
    judge: Callable[[], None] | None = None
    foresee: Callable[[Sequence[Step]], None] = lambda _: None
    store: Callable[[Sequence[Step]], None] = lambda _: None
    renew: Callable[[Poller], None] | None = None


class Comparison(msgspec.Struct, frozen=True):
    """The stack in the cluster, the steps that make it match the files, and what to prune."""

    observed: ObservedStack
    steps: Sequence[Step]
    removals: Sequence[Step]


class Deployment:
    """One run of ``stack deploy``."""

    def __init__(
        self,
        client: EngineClient,
        described: StackSpec,
        notify: Callable[[AnyEvent], None],
        options: DeployOptions,
        poller: Poller,
    ) -> None:
        self._client = client
        self._described = described  # as the files have it
        self._notify = notify
        self._options = options
        self._poller = poller  # replaced by one that renews the lease, once that is held
        self._own_poller = poller  # for waits without the lease
        self._wanted = described  # with pinned images, once it has been compared
        self._waiting = None if options.waiting.is_detached else options.waiting
        self._prunes = options.plan.prune if options.plan is not None else options.stack.prune
        self._is_watched = False  # by the leader, which then prunes once the rest has succeeded
        self._mark: Mark | None = None  # from before the changes
        self._service_ids: Collection[str] = ()  # of the described services, once they are applied
        self._former_inputs: DeploymentInputs | None = None  # as of the last comparison
        self._has_backup = False  # of the data that the steps may change

    def run(self) -> None:
        """Deploy the described stack, and wait until it runs unless detached.

        Raises:
            NotConverged: the deployment was accepted and failed.
            StackError: the server refused something.
        """
        with self._client.reading_ahead(*first_reads(self._client, self._described.name)):
            self._run()

    def _run(self) -> None:
        found = self._compare_and_judge()
        has_other_work = self._logins() or self._options.renew or self._options.data_from
        has_work = has_other_work or not self._is_unchanged(found)
        if has_work:  # a manager that cannot judge fails here
            self._mark = mark_now(self._client, _ids_of(found.observed))
        self._store(found)
        accepted = dict.fromkeys(loss.text for loss in self._described.losses)
        for message in (*accepted, *found.observed.unchangeable):
            self._notify(WarningEvent(message=message))
        if not has_work:
            self._wait_for_unchanged(found, lease_token="")
            self._wait_for_routes(found)
            if self._client.consent != NO_CONSENT:  # without it, the comparison has refused them
                self._settle_first_starts()
            return
        if self._waiting is not None:
            pull_new_images(self._client, found.steps, self._logins(), self._waiting.timeout_s)
        with self._lock(found) as lease:
            self._run_under_lease(lease, found)
            self._wait_for_routes(found)
        self._settle_first_starts()
        if self._logins():
            pull_job_images(self._client, self._wanted.name, self._options.waiting, self._notify)

    def _settle_first_starts(self) -> None:
        """Fail for data that may be incomplete, or keep it for good if the command accepts it."""
        settle_incomplete_databases(
            self._client,
            self._described,
            self._service_ids,
            self._waiting,
            self._notify,
            self._own_poller,
        )

    def _run_under_lease(self, lease: StackLease, found: Comparison) -> None:
        """Compare again, send what differs, wait for it, and prune."""
        if lease.was_waited_for:
            self._options.images.refresh()  # the other client may have pushed newer images
        if self._options.renew is not None:
            self._check_accepted(found)  # a deployment that is refused must not discard data
            self._back_up(lease, found)  # a dump needs the services that `renew` stops
            self._options.renew(self._poller)
        found = self._compare()  # another client may have deployed before it was granted
        if lease.was_waited_for:
            self._store(found)
        if self._options.data_from:
            found = self._copy_data(lease, found)
        if self._is_unchanged(found):
            self._wait_for_unchanged(found, lease.token)
        else:
            if not self._has_backup:
                self._back_up(lease, found)
            found = self._deploy(lease, found)
        if self._waiting is not None or not self._is_watched:
            self._remove_surplus(lease, found)

    def _copy_data(self, lease: StackLease, found: Comparison) -> Comparison:
        """Fill a new preview's volumes, and compare again, as they need no first fill now."""
        if not found.observed.services:
            self._check_accepted(found)  # a deployment that is refused must not copy data
        source = self._options.data_from
        copy_data(self._client, self._wanted, source, found.steps, lease, self._notify)
        return self._compare()

    def _back_up(self, lease: StackLease, found: Comparison) -> None:
        """Back up the volumes whose data the steps may change."""
        client = self._client
        wanted = self._wanted

        def ask_for_default() -> list[str]:
            return [] if self._options.stack.no_backup else default_volumes(client, wanted.name)

        volumes = volumes_at_risk(wanted, found.observed, found.steps, ask_for_default)
        if volumes is None:
            return
        if self._options.stack.no_backup:
            message = f"deploying without a backup of {volumes}"
            self._notify(WarningEvent(message=message))
            return
        self._check_accepted(found)  # a deployment that is refused must not pause a database
        self._has_backup = back_up(client, wanted, volumes, lease.token, self._notify, self._poller)

    def _store(self, found: Comparison) -> None:
        """Give the managers the images and the large paths that the services need."""
        self._options.store(found.steps)
        if self._described.send_packs is not None:
            self._described.send_packs()

    def _compare_and_judge(self) -> Comparison:
        """Compare the files with the cluster, and call the hooks that may refuse a change."""
        judge = self._options.judge or (lambda: None)
        client = self._client
        try:
            running = announce_comparison(client, self._described, self._options.images.expect)
            client.read_ahead(partial(mark_now, client, _ids_of(running)))
            found = self._compare()
        except StackError:
            judge()  # a mistake in the files may be the cause
            raise
        steps = [*found.steps, *found.removals]
        if project_losses(self._client, self._described, steps):
            judge()
            self._check_accepted(found)  # which lists them together with those of the managers
        if not self._is_unchanged(found):
            judge()
            self._options.foresee(steps)
        return found

    def _compare(self) -> Comparison:
        """Read the stack, pin the images in `_wanted`, check a saved plan, and compare."""
        observed = read_stack(self._client, self._described)
        self._former_inputs = None
        if observed.services and isinstance(self._described, ProjectStack):
            self._former_inputs = remembered(self._client, self._described.name)
        self._wanted = self._options.images.pinned(self._described, observed)
        if self._options.plan is not None:
            check_plan(self._options.plan, self._wanted, observed)
        return self._compare_with(observed)

    def _compare_with(self, observed: ObservedStack) -> Comparison:
        steps = make_plan(self._wanted, observed, prune=self._prunes)
        return Comparison(
            observed=observed,
            steps=[step for step in steps if step.action != "remove"],
            removals=[step for step in steps if step.action == "remove"],
        )

    def _is_unchanged(self, found: Comparison) -> bool:
        """Whether nothing has to be sent; the managers need the list of surplus objects."""
        has_surplus = any(step.kind in _PRUNED_AT_ONCE for step in found.removals)
        needs_volumes = bool(found.observed.unfilled or self._described.take_overs)
        is_same = all(step.action == "keep" for step in found.steps)
        return is_same and not has_surplus and not needs_volumes

    def _lock(self, found: Comparison) -> StackLease:
        """Acquire the stack's lease, and switch to a poller that renews it."""
        reads = stack_reads(self._client, self._described)
        reads.append(partial(self._client.stack, self._wanted.name))
        lease = StackLease.acquire(
            self._client,
            self._wanted.name,
            reads=[*reads, *self._reads_for_backup(found)],
            wait_s=self._options.stack.wait_s,
            poller=self._poller,
            report=self._options.report_wait,
        )
        self._poller = lease.poller
        return lease

    def _reads_for_backup(self, found: Comparison) -> list[Callable[[], object]]:
        """Return what `_back_up` will ask if the comparison under the lease has the same result."""
        client = self._client
        name = self._wanted.name
        if not may_change_data(self._wanted, found.observed, found.steps):
            return []
        reads: list[Callable[[], object]] = [partial(default_volumes, client, name)]
        if any(volume_mounts(service["Spec"] for service in found.observed.services.values())):
            steps = [*found.steps, *found.removals]
            request = trial_request(self._wanted, steps, self._logins(), prune=self._prunes)
            reads += (partial(client.hides_values, name), partial(wanted_tasks, client, name))
            reads.append(partial(client.send_trial, name, request, checks_images=True))
        return reads

    def _wait_for_unchanged(self, found: Comparison, lease_token: str) -> None:
        """Wait for a stack that is as described, perhaps because another client is deploying it.

        Notifies of each service, and sends logins, which may be newer than the ones in use.
        """
        shown = self._shown_stack()
        applied = keep(self._client, found.steps, self._notify, self._logins())
        self._service_ids = applied.service_ids
        record_paths(self._client, self._described)
        pruned = pruning_warnings(self._client, self._described, found.removals)
        for warning in (*found.observed.other_volumes, *pruned):
            self._notify(WarningEvent(message=warning))
        self._accept_rollback(shown, lease_token, ends_rollout=True)  # the files ask for this
        self._describe_files(shown, found, lease_token)
        self._name_profile_images(lease_token)
        self._client.forget_reads()  # what follows waits for changes
        if self._waiting is None:
            return
        waiting = msgspec.structs.replace(self._waiting, stable_s=0.0)
        with self._explaining_failures():
            # If a rollout is going back, the files ask for what it returns to.
            if shown.get("Rollout", {}).get("State") == "under way":
                mark = mark_now(self._client, applied.service_ids)
                self._watch(0).join(shown["Rollout"], applied.service_ids, waiting, mark)
            else:
                self._converge(applied, waiting, None)

    def _shown_stack(self) -> Json:
        """Return the stack as the managers show it; {} if they do not."""
        with contextlib.suppress(StackError):
            return self._client.stack(self._wanted.name)
        return {}

    def _describe_files(self, shown: Json, found: Comparison, lease_token: str) -> None:
        """Tell the managers what they lack of files that change no service.

        They store the inputs, and begin the default backups once they know what the files decline.
        """
        known = remembered_in(shown)
        steps = [*found.steps, *found.removals]
        inputs = inputs_after(self._described, found.observed, steps, known)
        if inputs is None or "Inputs" not in shown:
            return
        if inputs != known or shown.get("LacksDefaultBackups"):
            request: Json = {"Lease": lease_token, "Author": author()}
            request["Inputs"] = msgspec.to_builtins(inputs)
            request["NoFailover"] = list(self._wanted.no_failover)
            with contextlib.suppress(StackError):  # another deployment, which stores its own
                self._client.deploy_stack(self._wanted.name, request)

    def _name_profile_images(self, lease_token: str) -> None:
        """Tell the managers of a new service with a profile, so that no cleanup takes its image."""
        name = self._wanted.name
        images = list(self._wanted.profile_images)
        with contextlib.suppress(StackError):  # another deployment, which names them itself
            if images and self._client.stack_images(name).get("ProfileImages", images) != images:
                request = {"Lease": lease_token, "Author": author(), "ProfileImages": images}
                self._client.deploy_stack(name, request)

    def _accept_rollback(self, shown: Json, lease_token: str, *, ends_rollout: bool) -> None:
        """Tell the managers that the user knows of a rollback, so that the doctor does not warn.

        With `ends_rollout`, `stack wait` and `stack status` stop reporting the failure too.
        """
        has_failed = shown.get("Rollout", {}).get("State", "held") not in (*UNDECIDED, "held")
        ends_rollout &= has_failed
        if shown.get("Services") and (ends_rollout or shown.get("HasUnreportedRollback")):
            request = {"Lease": lease_token, "Author": author(), "Message": AS_ROLLED_BACK}
            with contextlib.suppress(StackError):  # another deployment
                self._client.deploy_stack(shown["Name"], {**request, "EndRollout": ends_rollout})

    def _deploy(self, lease: StackLease, found: Comparison) -> Comparison:
        """Send the changes and wait for them; return the comparison that they were made from."""
        found = self._compare_with(adopt(self._client, self._wanted, found.observed))
        record_former_paths(self._client, self._described)
        if found.observed.unfilled or self._described.take_overs:
            self._make_volumes(lease, found)
        try:
            applied, found = self._apply(lease, found)
            self._service_ids = applied.service_ids
            record_paths(self._client, self._described)
            self._is_watched = applied.is_watched
            if self._waiting is not None:
                with self._explaining_failures():
                    self._wait(applied, self._waiting)
        except StackError as error:
            self._add_all_refusals(found, error)
            self._add_removal_advice(found.observed, error)
            if isinstance(error, NotConverged):
                self._accept_rollback(self._shown_stack(), lease.token, ends_rollout=False)
            raise
        return found

    def _make_volumes(self, lease: StackLease, found: Comparison) -> None:
        """Create the volumes that take over a node's directory or get a first copy of a path.

        All checks come first, so that a deployment that is refused creates none.
        """
        client = self._client
        wanted = self._described
        steps = [*found.steps, *found.removals]
        self._check_accepted(found)
        check_take_overs(client, wanted)
        fills = check_fills(client, wanted, found.observed.unfilled, steps, prune=self._prunes)
        for text in take_over(client, wanted, lease.token):
            self._notify(WarningEvent(message=text))
        for fill in fills:
            send_fill(client, fill, lease.token, self._notify, self._poller)

    def _check_accepted(self, found: Comparison) -> None:
        """Have the managers try the steps, and raise `StackError` with their refusals."""
        steps = [*found.steps, *found.removals]
        logins = self._logins()
        try_steps(self._client, self._described, steps, prune=self._prunes, logins=logins).check()

    def _apply(self, lease: StackLease, found: Comparison) -> tuple[Applied, Comparison]:
        """Send the changes; unless a saved plan limits them, they override another client's."""
        try:
            applied = self._send(lease, found)
        except OutOfSequence:
            if self._options.plan is not None:
                raise
            found = self._compare()
            applied = self._send(lease, found)
        for warning in (*found.observed.other_volumes, *applied.warnings):
            self._notify(WarningEvent(message=warning))
        return applied, found

    def _send(self, lease: StackLease, found: Comparison) -> Applied:
        """Send all changes in one request, with the services that must make way for them.

        An outgoing service keeps its published port until its successor runs. Any other service
        whose port or storage is needed is removed in the same step.
        """
        outgoing = outgoing_services(found.steps, found.removals)
        removed_now = services_to_remove_first(found.steps, found.removals) - outgoing
        removed_later = [step for step in found.removals if step.object_id not in removed_now]
        watch = self._watch_request(found.steps, removed_later)
        about = {
            "Lease": lease.token,
            "Author": author(),
            "Atomic" if self._options.stack.atomic else "Watch": watch,
            "Remove": sorted(removed_now),
            **named_services(self._wanted, prune=self._prunes),
        }
        if outgoing:
            about["Outgoing"] = sorted(outgoing)
        name = self._wanted.name
        if isinstance(self._described, ProjectStack):
            steps = [*found.steps, *found.removals]
            inputs = inputs_after(self._wanted, found.observed, steps, self._former_inputs)
            about["Inputs"] = msgspec.to_builtins(inputs)
        logins = self._logins()
        return apply(self._client, name, found.steps, self._notify, logins, about)

    def _watch_request(self, steps: Sequence[Step], removals: Sequence[Step]) -> Json:
        """Return what the leader needs to watch the deployment."""
        waiting = self._options.waiting
        starts_tasks = any(step.kind == "service" and step.action != "keep" for step in steps)
        specs = self._wanted.services
        actions = {s["Name"]: (s.get("UpdateConfig") or {}).get("FailureAction") for s in specs}
        watch: Json = {
            "Timeout": nanoseconds(waiting.timeout_s),
            "Stable": nanoseconds(waiting.stable_s) if starts_tasks else 0,
            "OnFailure": self._options.stack.on_failure,
            "Services": [] if self._options.stack.atomic else list(actions),
            "Pausing": [name for name, action in actions.items() if action == "pause"],
        }
        for kind in _PRUNED_AT_ONCE:
            ids = [step.object_id for step in removals if step.kind == kind]
            watch[f"Prune{kind.capitalize()}s"] = ids
        return watch

    def _logins(self) -> dict[str, str]:
        return self._options.images.logins(self._described.services)

    def _wait(self, applied: Applied, waiting: WaitOptions) -> None:
        """Follow the leader's watch; it has none while the managers have mixed releases."""
        if applied.is_watched:
            self._watch(applied.revision).follow(applied.service_ids, waiting.timeout_s)
        else:
            self._converge(applied, waiting, self._mark and self._mark._replace(began=0))

    def _watch(self, revision: int) -> RolloutWatch:
        return RolloutWatch(self._client, self._wanted.name, revision, self._notify, self._poller)

    def _converge(self, applied: Applied, waiting: WaitOptions, mark: Mark | None) -> None:
        ids = applied.service_ids
        converge(
            self._client, ids, waiting, self._notify, self._poller, mark=mark, is_deployment=True
        )

    @contextlib.contextmanager
    def _explaining_failures(self) -> Iterator[None]:
        """Show the task that a wait has failed for, and add the ways back to its error."""
        with noting_way_back_with_data(self._client, self._wanted.name):
            try:
                yield
            except NotConverged as error:
                for event in failure_events(self._client, error.task_id, str(error)):
                    self._notify(event)
                add_way_back(error, self._client, self._wanted.name)
                raise

    def _wait_for_routes(self, found: Comparison) -> None:
        """Wait for the reverse proxy if the stack has domains, or had them when it was `found`."""
        if self._waiting is not None:
            specs = [*specs_of(found.observed.services.values()), *self._wanted.services]
            timeout_s = self._waiting.timeout_s
            wait_for_routes(self._client, specs, timeout_s, self._poller, self._notify)

    def _remove_surplus(self, lease: StackLease, found: Comparison) -> None:
        """Remove what the files no longer name, and record that as a revision."""
        removals = [step for step in found.removals if step.kind in _PRUNED_AT_ONCE]
        if not removals:
            return
        name = self._wanted.name
        timeout_s = self._waiting.timeout_s if self._waiting else _PRUNE_TIMEOUT_S
        Removal(self._client, name, timeout_s, self._notify, self._poller).remove(removals)
        request = {"Lease": lease.token, "Author": author(), "Message": PRUNED}
        self._client.deploy_stack(name, request)

    def _add_all_refusals(self, found: Comparison, error: StackError) -> None:
        """Change an error that has only the managers' first refusal, so that it names all of them.

        Each refusal gets its line in the compose files.
        """
        if not isinstance(error, EngineError) or error.status not in _REFUSED:
            return
        with contextlib.suppress(StackError):
            steps = [*found.steps, *found.removals]
            verdict = try_steps(self._client, self._described, steps, prune=self._prunes)
            if refusals := verdict.refusals:
                text = "\n".join(refusals)
                if error.status == HTTPStatus.FORBIDDEN and str(error) not in text:
                    text += f"\n{error}"  # a dry run is not audited, so it tells a token less
                error.args = (text,)

    def _add_removal_advice(self, observed: ObservedStack, error: StackError) -> None:
        """Add to the error of a first deployment how to remove what it has created."""
        name = self._wanted.name
        has_advice = bool(getattr(error, "__notes__", ()))
        if observed.services or has_advice:
            return
        label = {"label": stack_label(name)}
        with contextlib.suppress(StackError):
            if self._client.services(label) or self._client.networks(label):
                error.add_note(f"left as deployed; `stack rm {name}` removes it")


def _ids_of(observed: ObservedStack) -> list[str]:
    return [service["ID"] for service in observed.services.values()]
