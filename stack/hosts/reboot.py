"""Drains, updates and reboots the hosts of nodes, one at a time.

It shares `stack.hosts.upgrade_order` and the waits of `stack.hosts.restarts` with an upgrade.
`stack.hosts.reboot_rules` judges the services, and `stack.hosts.reboot_record` defines the *round*
and the *turn*, from which a second run continues.

A node stays drained for as long as its host may be away, because the volumes of a drained node get
no failover. Each step of a turn can be repeated.

Tasks that cannot move, such as databases, run on the drained node until all else is ready. Between
their stop and their start lie only the last backup, an update of the engine, and the reboot.
"""

import contextlib
import hashlib
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from shlex import quote
from typing import Final, NamedTuple, Protocol

from msgspec.structs import replace

from stack.deploy.draining.drain_trial import try_drain, wait_for_moves
from stack.deploy.draining.node_data import data_on
from stack.deploy.draining.rebalancing import request_rebalancing, wait_until_balanced
from stack.engine.client import EngineClient
from stack.engine.payloads import Json, Node, node_name
from stack.engine_api.well_known import DRAIN_STOPS_LABEL
from stack.errors import NotConverged, StackError
from stack.hosts import reboot_rules, restarts
from stack.hosts.destination import SSH_LABEL, THIS_HOST
from stack.hosts.fleet import Fleet
from stack.hosts.host import ConnectionLost, Host, HostError
from stack.hosts.nodes import change_cluster_label, change_spec
from stack.hosts.reboot_record import LABEL, Round, Turn, label_text, round_to_run, turn_of
from stack.hosts.reboot_rules import Snapshot
from stack.hosts.restarts import AGAIN, NodeHosts
from stack.hosts.steps import apt_step, step
from stack.hosts.updates import Updates
from stack.hosts.upgrade_order import Member, member_of, reason_to_wait, steps
from stack.hosts.volume_moves import Departures, take_snapshot

_REFUSAL_S: Final = 2 * 3600
"""A host whose turn was given up serves visitors again after this time; apt is given less."""

_POSTPONEMENT_S: Final = 2 * 3600
"""The drain of a turn that was given up stops the remaining tasks after this time."""

_NO_TURN: Final = {LABEL: "", DRAIN_STOPS_LABEL: ""}
"""The change of a node's labels that ends its turn."""

_OWN_BOOT_ID: Final = Path("/proc/sys/kernel/random/boot_id")


class Request(NamedTuple):
    """The options of ``stack node reboot``; without `node_ids` it means all nodes."""

    node_ids: frozenset[str]
    updates: bool
    allows_new_engine: bool
    moves_volumes: bool
    backs_up: bool
    balancer_wait_s: float
    timeout_s: float


class VolumeJobs(Protocol):
    """Runs jobs of the leader to their end, and raises `StackError` if they fail."""

    def back_up(self, listed: Sequence[Json]) -> None:
        """Back up volumes, which are given as the API lists them in ``Copies``."""

    def move(self, name: str, source_id: str, target_id: str) -> None:
        """Move a volume away from a node; the target is "" if the leader is to choose it."""


class Reboot:
    """One run: `survey` and `plan`, which change nothing, then `reboot_all` and `finish`."""

    def __init__(
        self, client: EngineClient, fleet: Fleet, jobs: VolumeJobs, request: Request
    ) -> None:
        """Read the cluster, and what an earlier run has left."""
        self._client = client
        self._jobs = jobs
        self._request = request
        self._hosts = NodeHosts(client, fleet, timeout_s=request.timeout_s)
        self._at_start = self._snapshot()
        new = Round(
            command=_checksum_of(request),
            began_at_s=int(client.now_s()),
            shortfalls=reboot_rules.shortfalls(self._at_start),
        )
        self._round = round_to_run(client.cluster(), new)
        self._balancers_ready_at_s = 0.0  # when they use the last rebooted host again
        # The members of the following are IDs of nodes.
        nodes = self._at_start.nodes
        self._chosen = request.node_ids or {node["ID"] for node in nodes}
        self._begun = {node["ID"] for node in nodes if turn_of(node)}
        self._due = {*self._chosen}.difference(self._round.done) | self._begun

    def survey(self, user: str) -> None:
        """Log in to the hosts, as `user` where only a node's address is known, and check them.

        Raises:
            StackError: a node is down, or a host cannot be reached or does not suit.
        """
        members = [member_of(node) for node in self._at_start.nodes]
        for one in members:
            if one.id in self._begun and one.id not in self._chosen:
                raise StackError(f"the reboot of {one.name} is unfinished: name that node too")
            if one.trouble and one.id not in self._begun:
                raise StackError(
                    f"nothing was changed, as {one.name} {one.trouble}:"
                    " bring it back, or replace or remove it"
                )
        asks_managers = any(one.is_manager and one.id in self._due for one in members)
        needed = [
            one for one in members if one.id in self._due or (asks_managers and one.is_manager)
        ]
        self._hosts.connect(needed, list(self._at_start.nodes), user)
        failed = self._hosts.each(needed, self._check_host)
        for one in failed:
            if one.id in self._begun:
                error = StackError(f"{one.name} is not back from its reboot; once it is, {AGAIN}")
                error.add_note(self._advice_for_loss(one))
                raise error
        if failed:
            raise StackError(
                f"nothing was changed, because of {', '.join(one.name for one in failed)}."
                f" If a login failed: --user, or the node's label {SSH_LABEL}=USER@HOST, says how"
                " to log in"
            )

    def plan(self) -> Iterator[str]:
        """Yield lines with the order of the hosts, and with what will be down."""
        now = self._at_start._replace(nodes=[*map(_after_turn, self._at_start.nodes)])
        nodes = {node["ID"]: node for node in now.nodes}
        if done := sorted(node_name(nodes[one]) for one in self._chosen - self._due):
            yield f"An earlier run has rebooted {', '.join(done)}."
        if missing := reboot_rules.missing_replicas(now, {}):
            yield f"Replicas are missing already: {missing}."
        for number, one in enumerate(self._in_order(), 1):
            remark = ", unfinished" if one.id in self._begun else ""
            yield f"Step {number}: {one.name} ({one.role}{remark})"
            yield from (f"  {line}" for line in self._consequences(now, nodes[one.id]))
        yield "Clients that know only one host's address get no answer while that host reboots."
        if (self._client.cluster()["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers"):
            yield (
                "This command unlocks the managers. Keep the key of 'stack cluster unlock-key'"
                " at hand, in case it is interrupted."
            )

    def reboot_all(self) -> None:
        """Give each node that is due its turn.

        Raises:
            StackError: a step has failed; no other node follows.
        """
        while order := self._in_order():  # anew each time, as another manager may lead by then
            one = order[0]
            self._hosts.fetch_unlock_key()
            try:
                self._take_turn(one)
            except StackError as cause:
                error = StackError(f"stopped at {one.name}: {cause}")
                for note in getattr(cause, "__notes__", ()):
                    error.add_note(note)
                error.add_note(f"Once that is repaired, {AGAIN}.")
                raise error from None
            except KeyboardInterrupt:
                self._host(one).say(f"{one.name} may stay drained: {AGAIN}")
                raise
            self._due.remove(one.id)

    def finish(self, report: Callable[[str], None]) -> list[str]:
        """Spread the tasks over the nodes, end the round, and return warnings."""
        warnings = []
        report("Rebalancing the tasks.")
        request = request_rebalancing(self._client, f"{self._client.now_s():.3f}")
        try:
            timeout_s = self._request.timeout_s
            wait_until_balanced(self._client, request, timeout_s=timeout_s, report=report)
        except NotConverged as error:
            warnings.append(f"rebalancing: {error}")
        self._wait_for_services()
        warnings += [
            f"{name} stays stopped, as its restart policy is none:"
            f" run 'stack service update --force {name}'"
            for name in reboot_rules.left_stopped(self._snapshot(), self._round.shortfalls)
        ]
        change_cluster_label(self._client, LABEL, lambda _: "")
        return warnings

    def _consequences(self, now: Snapshot, node: Node) -> list[str]:
        if self._request.moves_volumes:
            moving = reboot_rules.volumes_to_move(now, node["ID"])
            return [*reboot_rules.consequences(now, node, moving)]
        trial = try_drain(self._client, node)
        fronts = (effect["Text"] for effect in trial.effects if effect["Kind"] == "front")
        return [*reboot_rules.consequences(now, node, trial.moving), *fronts]

    def _check_host(self, one: Member) -> None:
        self._hosts.read_installation(one)
        if one.id not in self._due:
            return
        host = self._host(one)
        if host.destination == THIS_HOST or step(host, "boot_id") == _own_boot_id():
            raise HostError(
                f"the reboot of {one.name} would end this command: run it on another machine"
            )
        if self._request.updates:
            step(host, "check_apt")

    def _in_order(self) -> list[Member]:
        """Return the nodes that are due, beginning with an unfinished one."""
        due = [member_of(node) for node in self._client.nodes() if node["ID"] in self._due]
        order = [one for [one] in steps(due, batch=1)]
        return sorted(order, key=lambda one: one.id not in self._begun)

    def _take_turn(self, one: Member) -> None:
        boot_id = self._wait_for_login(one)
        node = self._client.node(one.id)
        availability = node["Spec"]["Availability"]
        unfinished = turn_of(node)
        if unfinished is not None and unfinished.has_rebooted(self._round, boot_id):
            self._hosts.wait_until_well(one, steadily=False)
            self._end_turn(one, unfinished)
            return
        earlier = unfinished.availability if unfinished else availability
        turn = Turn(availability=earlier, boot_id=boot_id)
        if unfinished is not None and one.is_manager:
            self._hosts.why_silent(one)  # which unlocks it, in case it has booted
        self._wait_for_others(one)
        if self._request.updates:
            self._updates(one).download()
        if unfinished is None or availability == "active":
            self._wait_for_services()
        self._wait_for_others(one)
        self._save_round()
        try:
            self._save_turn(one, turn)
            has_engine_update = self._install(one)
            self._back_up_running(one)
            self._drain(one)
            self._refuse_visitors(one)
            self._wait_for_apt(one)
            self._wait_for_others(one, asks_managers=one.is_manager)
            self._stop_remaining_tasks(one)
            if turn.availability != "drain":
                self._back_up_stopped(one)
            if has_engine_update:
                self._updates(one).install_engine()
            self._wait_for_others(one, asks_managers=one.is_manager and has_engine_update)
            self._save_turn(one, replace(turn, ready_in_round=self._round.began_at_s))
        except StackError as error:
            error.add_note(self._undo_turn(one, turn))
            raise
        self._reboot(one, turn)
        self._end_turn(one, turn)

    def _install(self, one: Member) -> bool:
        """Install what leaves containers running; return whether the engine has an update."""
        return self._request.updates and self._updates(one).install_beside_containers()

    def _back_up_running(self, one: Member) -> None:
        """Write the dumps, and send most of the files while their services still run."""
        if self._client.node(one.id)["Spec"]["Availability"] == "drain":
            return
        self._wait_for_volumes(one)
        listed = self._with_backups(reboot_rules.volumes_in_use(self._snapshot(), one.id))
        listed = reboot_rules.to_back_up(listed)
        if not listed or not self._request.backs_up:
            return
        self._host(one).say("backing up its volumes")
        if asked_for := [backups for backups in listed if not backups.get("IsDefault")]:
            try:
                self._jobs.back_up(asked_for)
            except StackError as error:
                error.add_note("With --no-backup, the host reboots without a new backup.")
                raise
        if default := [backups for backups in listed if backups.get("IsDefault")]:
            try:
                self._jobs.back_up(default)
            except StackError as error:
                self._host(one).say(f"warning: it reboots without a new backup: {error}")

    def _back_up_stopped(self, one: Member) -> None:
        """Add the last writes to the backups. To give up now would double the outage."""
        if not self._request.backs_up:
            return
        now = self._snapshot()
        names = {volume["Name"] for volume in now.data.volumes}
        renewable = reboot_rules.to_back_up(self._with_backups(names))
        if listed := reboot_rules.stopped_volumes(now, one.id, renewable):
            self._host(one).say("backing up the last writes")
            try:
                self._jobs.back_up(listed)
            except StackError as error:
                self._host(one).say(f"warning: the backups lack the last writes: {error}")

    def _drain(self, one: Member) -> None:
        """Drain a node, and wait until only the tasks that cannot move are left there."""
        self._wait_for_others(one)
        node = self._client.node(one.id)
        if self._request.moves_volumes and node["Spec"]["Availability"] != "drain":
            # The pause keeps new data away from the node.
            change_spec(self._client, one.id, {}, Availability="pause")
            self._move_volumes(one)
        leaving = try_drain(self._client, node).moving
        postponed = {DRAIN_STOPS_LABEL: str(int(self._client.now_s()) + _POSTPONEMENT_S)}
        change_spec(self._client, one.id, postponed, Availability="drain")
        report = self._host(one).say
        report(f"draining {one.name}")
        trial = wait_for_moves(self._client, node, report)
        for name in leaving:
            if name in trial.failures:
                raise StackError(f"volume {name} could not be moved: {trial.failures[name]}")
        self._wait_for_ends(one, reboot_rules.still_moving)
        wait_for_moves(self._client, node, report)  # of what tasks first wrote when they stopped

    def _stop_remaining_tasks(self, one: Member) -> None:
        if names := reboot_rules.still_leaving(self._snapshot(), one.id):
            self._host(one).say(f"stopping {', '.join(names)}")
        due = {DRAIN_STOPS_LABEL: str(int(self._client.now_s()))}
        change_spec(self._client, one.id, due)
        self._wait_for_ends(one, reboot_rules.still_leaving)

    def _wait_for_ends(self, one: Member, awaited: Callable[[Snapshot, str], list[str]]) -> None:
        def why_not() -> str:
            names = awaited(self._snapshot(), one.id)
            return f"it still runs {', '.join(names)}" if names else ""

        self._wait(why_not)

    def _move_volumes(self, one: Member) -> None:
        def move(name: str, target_id: str) -> None:
            self._jobs.move(name, one.id, target_id)

        departures = Departures(self._client, one.id, move)
        for name in reboot_rules.volumes_to_move(self._snapshot(), one.id):
            departures.move(name)
            self._wait_for_services()

    def _refuse_visitors(self, one: Member) -> None:
        """Make load balancers turn away from a host before it stops answering."""
        wait_s = self._request.balancer_wait_s
        if not wait_s or not reboot_rules.may_have_balancer(self._at_start):
            return
        time.sleep(max(0, self._balancers_ready_at_s - time.monotonic()))
        host = self._host(one)
        step(host, "refuse_visitors", str(_REFUSAL_S))
        host.say(f"refusing new connections to ports 80 and 443; balancers get {wait_s:g} s")
        time.sleep(wait_s)

    def _wait_for_apt(self, one: Member) -> None:
        """Wait until no other program installs packages, which the reboot would interrupt."""
        apt_step(self._host(one), "check_apt_is_idle", patience_s=self._request.timeout_s)

    def _undo_turn(self, one: Member, turn: Turn) -> str:
        """Put a node back to work after a failure, if it is sure to stay up; say how it is left."""
        host = self._host(one)
        with contextlib.suppress(StackError):
            step(host, "boot_id")
            step(host, "check_apt_is_idle")
            step(host, "admit_visitors")
            if not member_of(self._client.node(one.id)).trouble:
                if turn.availability == "pause":
                    self._start_services(one)
                change_spec(self._client, one.id, _NO_TURN, Availability=turn.availability)
                return f"{one.name} was not rebooted, and has its earlier availability."
        return f"{one.name} was not rebooted, and may still be drained: see 'stack node ls'."

    def _reboot(self, one: Member, turn: Turn) -> None:
        """Reboot a host, and wait until its node is well."""
        host = self._host(one)
        advice = self._advice_for_loss(one)  # the cluster may be out of reach afterwards
        if self._client.node(one.id)["Spec"]["Availability"] != "drain":
            raise StackError("it was not rebooted, as somebody has ended its drain")
        self._client.close()  # the connection may lead through this host
        self._wait_for_login(one)  # a connection that is lost already would hide a failure
        try:
            with contextlib.suppress(ConnectionLost):
                host.run("systemctl reboot")
            host.say(f"rebooting {one.name}")
            self._wait_for_login(one, former_boot_id=turn.boot_id)
            host.say(f"{one.name} has booted")
            self._hosts.wait_until_well(one, steadily=False)
        except StackError as error:
            error.add_note(advice)
            raise

    def _end_turn(self, one: Member, turn: Turn) -> None:
        self._balancers_ready_at_s = time.monotonic() + self._request.balancer_wait_s
        if turn.availability != "drain":
            self._start_services(one)
        self._hosts.wait_until_well(one)
        if self._request.updates:
            self._updates(one).tidy_up()
        self._round = replace(self._round, done=tuple(sorted({*self._round.done, one.id})))
        self._save_round()
        change_spec(self._client, one.id, _NO_TURN, Availability=turn.availability)
        self._host(one).say(f"{one.name} is done")

    def _start_services(self, one: Member) -> None:
        """Activate a node. A paused one needs that too, or its stopped tasks would not return."""
        change_spec(self._client, one.id, {}, Availability="active")
        self._host(one).say("waiting for the services")
        self._wait_for_services()

    def _wait_for_login(self, one: Member, former_boot_id: str = "") -> str:
        """Wait until a host answers with another boot ID than the former one, and return it."""
        host = self._host(one)
        boot_id = ""

        def why_not() -> str:
            nonlocal boot_id
            host.reconnect()
            boot_id = step(host, "boot_id")
            return "it has not shut down" if boot_id == former_boot_id else ""

        self._wait(why_not)
        return boot_id

    def _wait_for_others(self, one: Member, *, asks_managers: bool = False) -> None:
        """Wait until the cluster can do without a node.

        With `asks_managers` they must also answer on their own hosts. That unlocks a manager which
        new packages have restarted.
        """

        def why_not() -> str:
            silent = self._hosts.silent_managers() if asks_managers else {}
            silent.pop(one.id, None)
            nodes = self._client.nodes()
            for node in nodes:
                if turn_of(node) and node["ID"] not in {one.id, *self._begun}:
                    raise StackError(f"another command is rebooting {node_name(node)}")
            members = [member_of(node) for node in nodes]
            return reason_to_wait([one], members, silent, drains=True)

        self._wait(why_not)

    def _wait_for_services(self) -> None:
        """Wait until the services steadily have the replicas with which the round began."""
        complete_since_s: float | None = None

        def why_not() -> str:
            nonlocal complete_since_s
            if missing := reboot_rules.missing_replicas(self._snapshot(), self._round.shortfalls):
                complete_since_s = None
                return f"{missing}: see 'stack ps'"
            now_s = time.monotonic()
            if complete_since_s is None:
                complete_since_s = now_s
            is_steady = now_s - complete_since_s >= restarts.STEADY_S
            return "" if is_steady else "tasks keep restarting: see 'stack ps'"

        self._wait(why_not)

    def _wait_for_volumes(self, one: Member) -> None:
        """Wait for jobs on a node's volumes, such as a move that an earlier run has begun."""

        def why_not() -> str:
            volumes = data_on(self._client, [self._client.node(one.id)]).volumes
            held = (volume for volume in volumes if volume.get("Hold"))
            return "; ".join(f"volume {volume['Name']}: {volume['Hold']}" for volume in held)

        self._wait(why_not)

    def _wait(self, why_not: Callable[[], str]) -> None:
        if reason := self._hosts.wait(why_not):
            raise StackError(f"after {self._request.timeout_s:g} s, {reason}")

    def _advice_for_loss(self, one: Member) -> str:
        volumes = data_on(self._client, [self._client.node(one.id)]).volumes
        lines = [f"{one.name} stays drained, so none of its volumes is restored automatically."]
        if listed := self._with_backups({volume["Name"] for volume in volumes}):
            lines.append("If the host is lost for good, go back to the backups:")
        for backups in listed:
            options = "" if backups["Wanted"] else " --offsite --node NODE"
            lines.append(f"  stack backup restore {quote(backups['Name'])}{options}")
        return "\n".join(lines)

    def _with_backups(self, names: set[str]) -> list[Json]:
        listed = (one for one in self._client.volumes().get("Copies", ()) if one["Name"] in names)
        return [one for one in listed if one["Wanted"] or "Elsewhere" in one]

    def _updates(self, one: Member) -> Updates:
        return Updates(
            self._host(one),
            allows_new_engine=self._request.allows_new_engine,
            patience_s=self._request.timeout_s,
        )

    def _save_turn(self, one: Member, turn: Turn) -> None:
        change_spec(self._client, one.id, {LABEL: label_text(turn)})

    def _save_round(self) -> None:
        change_cluster_label(self._client, LABEL, lambda _: label_text(self._round))

    def _snapshot(self) -> Snapshot:
        return take_snapshot(self._client)

    def _host(self, one: Member) -> Host:
        return self._hosts[one.id].host


def _after_turn(node: Node) -> Node:
    """Return a node with the availability that the end of its unfinished turn gives back."""
    if turn := turn_of(node):
        return {**node, "Spec": {**node["Spec"], "Availability": turn.availability}}
    return node


def _checksum_of(request: Request) -> str:
    """Return a text that is equal for requests that leave the same hosts with the same packages."""
    result = (sorted(request.node_ids), request.updates, request.allows_new_engine)
    return hashlib.sha256(repr(result).encode()).hexdigest()


def _own_boot_id() -> str | None:
    try:
        return _OWN_BOOT_ID.read_text(encoding="ascii").strip()
    except OSError:  # this machine does not run Linux
        return None
