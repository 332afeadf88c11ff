"""Plays what users do and what happens to them, and checks that no data is lost in silence.

`data_scenarios` makes a compose file and a list of steps. They run against `data_cluster`.
`data_ledger` judges every start of a container, every removal, and the containers that run after
each step, and `data_deployments` what deployments promise. Steps choose their objects when they
run, so any of them can be left out: `shortest` does that with a sequence that fails.

A seed fails if:

* a task has empty or older storage in place of written data (`data_losses` has the exceptions);
* storage has a second writer, a database a second server, or the only data or the last good backup
  is removed; a backup that a node may drop for room counts as removed;
* a deployment changes what a container has written, or puts a file of another database beside it,
  other than once after ``--overwrite``;
* two places have data and the deployment is not refused, or a command that the refusal names does
  not settle it;
* an edit does not arrive, or data is left behind, and nothing says so;
* a service with only the project's files does not return after the loss of its node.

It does not cover consensus, git itself, off-site backups, dumps, stored bind mounts of 0.4.0, large
paths, owners and modes, ``stack run -c``, global services, spread replicas, or files that the hosts
have at an absolute path beforehand.
"""

import re
import traceback
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from random import Random
from unittest.mock import patch

from cluster.daemon.feature_list import FEATURES
from cluster.features.backups.findings import backup_findings
from cluster.locality.homes import homes_of
from cluster.locality.policies import policy_of
from cluster.model.messages.diagnosis import Finding
from cluster.model.services.container import Mount
from cluster.model.services.service import Service
from cluster.model.tasks.anonymous_volumes import anonymous_mounts
from cluster.model.tasks.task_state import TaskState
from cluster.model.volumes.volume_recovery import ASIDE_LABEL
from cluster.store.state import ClusterState
from stack.console.stopped_services import StoppedServices
from stack.engine_api.backup_policy import ID_CHARACTERS
from stack.project_files import tracked
from tests.simulation.data_checkouts import tracked_lines
from tests.simulation.data_cluster import DOWN_AFTER_S, DataCluster
from tests.simulation.data_compose_file import IDLE, IMAGE_VOLUMES, STACK
from tests.simulation.data_containers import name_of
from tests.simulation.data_deployments import Deployments
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import FALSE_ALARM, HIDDEN_DATA, NO_RETURN, Violation
from tests.simulation.data_losses import Losses
from tests.simulation.data_programs import FILES, LATE_WRITES, SOURCES, row_of
from tests.simulation.data_scenarios import HOSTS, Scenario, Step
from tests.simulation.data_user import User

RETURN_S = 15.0
"""So long after its node is down, a service without data must run on another one."""

LONG_LOSS_S = 100.0
"""A node that is down for so long is not rebooting."""


def failure_of(scenario: Scenario, model: type[DataSimulation] | None = None) -> Exception | None:
    """Play a scenario, and return what it fails with."""
    try:
        (model or DataSimulation)(scenario).play()
    except Exception as error:
        return error
    return None


def shortest(scenario: Scenario, model: type[DataSimulation] | None = None) -> Scenario:
    """Return a scenario that fails in the same way, and from which no step can be left out."""

    def kind_of(one: Scenario) -> object:
        error = failure_of(one, model)
        return error.invariant if isinstance(error, Violation) else type(error)

    kind, before = kind_of(scenario), None
    while before != scenario:
        before = scenario
        for at in reversed(range(len(scenario.steps))):
            head, (step, *tail) = scenario.steps[:at], scenario.steps[at:]
            for simpler in ((), (Step(step.kind, step.choice),)):
                if kind_of(tried := scenario._replace(steps=(*head, *simpler, *tail))) == kind:
                    scenario = tried
                    break
    return scenario


def story_of(scenario: Scenario, model: type[DataSimulation] | None = None) -> str:
    """Return the shortest sequence of commands and faults that fails as a scenario does."""
    simulation = (model or DataSimulation)(shortest(scenario, model))
    try:
        simulation.play()
    except Exception as error:
        place = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{error!r} ({Path(place.filename).name}:{place.lineno})"
        simulation.user.note(f"FAILED: {error if isinstance(error, Violation) else where}")
    return "\n".join(simulation.story)


class DataSimulation:
    """One run of a scenario; `story` is what has happened."""

    def __init__(self, scenario: Scenario) -> None:
        self.cluster = DataCluster(dict(zip(HOSTS, scenario.stops_s, strict=True)))
        self.cluster.look_s = scenario.look_s
        self.cluster.image_volumes = {
            role: [IMAGE_VOLUMES[one] for one in mounts if one in IMAGE_VOLUMES]
            for role, mounts in scenario.project.items()
        }
        self.user = User(self.cluster)
        self.story = self.user.story
        self.seen: Counter[str] = self.cluster.seen
        self._scenario = scenario
        self._ledger = self.cluster.ledger
        self._losses = Losses(scenario, self.cluster)
        self._faults = 0  # how many have happened
        self._backup: tuple[ClusterState, dict[str, list[str]]] | None = None

    def play(self) -> None:
        """Run all steps.

        Raises:
            Violation: an invariant does not hold.
        """
        with (
            self.cluster.running(),
            patch.object(tracked, "index_of", tracked_lines),
            # The ledger learns what a user has accepted when the command ends, before tasks start.
            patch.object(StoppedServices, "_wait"),
        ):
            self._deployments = Deployments(self._scenario, self.cluster, self.user)
            self._file = self._deployments.file
            self._repository = self._deployments.repository
            self._watch()
            for step in self._scenario.steps:
                if step.after_s:
                    self.cluster.loop.call_later(step.after_s, self._do, step)
                else:
                    self._do(step)
                self.cluster.run_for(step.wait_s)
                self._judge()
            self._check_named()
            self._judge()

    def _watch(self) -> None:
        self.cluster.on_restored = self._on_restored
        self.cluster.on_assigned = self._losses.note_assigned
        self.cluster.on_start = self._deployments.places.note_start

    def _do(self, step: Step) -> None:
        earlier, self.user.rng = self.user.rng, Random(step.choice)
        self._faults += step.after_s > 0
        getattr(self, step.kind)()
        self.user.rng = earlier  # a fault may come in the middle of another step

    def _judge(self) -> None:
        for host in self.cluster.hosts.values():
            host.write()
        self._deployments.judge()
        for name, home in homes_of(self.cluster.state).items():
            has_gone_back = any(not setback.is_other_directory for setback in home.setbacks)
            if has_gone_back and name not in self._ledger.put_back:
                self._ledger.fail(FALSE_ALARM, name)
        for error in (*self._ledger.violations, *self.cluster.errors):
            raise error

    def _check_named(self) -> None:
        """Judge that the doctor names the data that was set aside, once a host has reported it."""
        asides = [
            name
            for host in self._hosts()
            for name, volume in host.storage.volumes.items()
            if ASIDE_LABEL in volume.labels and host.storage.has_writes(name) and host.leader
            if name in host.storage.reported and name not in self._ledger.old_copies
        ]
        said = " ".join(map(str, self._findings())) if asides else ""
        for name in (one for one in asides if one not in said):
            self._ledger.fail(HIDDEN_DATA, f"the doctor does not name {name}")

    def _findings(self) -> list[Finding]:
        state, now = self.cluster.state, self.cluster.clock.now()
        found = [one for feature in FEATURES for one in feature.findings(state, now)]
        return [*found, *backup_findings(state, now, lambda *_, **__: "")]

    # -- deployments -------------------------------------------------------------------------

    def update(self) -> None:
        self._file.version += 1
        self._deployments.deploy("--prune" if self._file.version > 1 else "")

    def deploy_again(self) -> None:
        self._deployments.deploy("--prune")

    def rename_service(self) -> None:
        self._file.renamed ^= {self.user.pick(list(self._scenario.project))}
        self._deployments.deploy(self.user.pick(("--prune", "--prune", "--prune --atomic", "")))

    def rename_volume(self) -> None:
        unnamed = {"anonymous", *IMAGE_VOLUMES, *(f"./{one}" for one in (*SOURCES, *FILES))}
        for source in self.user.some([one for one in self._scenario.sources if one not in unnamed]):
            self._file.renamed ^= {source}
            self._deployments.deploy("--prune")

    def toggle_read_only(self) -> None:
        for path in self.user.some(self._repository.paths):
            self._file.read_only ^= {f"./{path}"}
            self._deployments.deploy("--prune")

    def scale(self) -> None:
        for service in self.user.some(list(self.cluster.state.services)):
            replicas = self.user.pick(
                [n for n in (0, 1, 1, 1, 2, 2, 3) if n != service.spec.replicas]
            )
            self._stack(f"service scale {service.spec.name}={replicas}")

    def roll_back(self) -> None:
        names = self._services()
        self._deployments.places.note_rollback()
        if names and self.user.happens(0.3):
            self._stack(f"service rollback -d {self.user.pick(names)}")
        else:
            self._stack(f"rollback -d {STACK}")

    def remove(self) -> None:
        names = self._services()
        if names and self.user.happens(0.5):
            self._stack(f"service rm {self.user.pick(names)}")
        else:
            self._stack(f"rm --timeout 4 {STACK}")

    def stop(self) -> None:
        for name in self.user.some(self._services()):
            self._stack(f"stop --timeout 6 {name}")

    def start(self) -> None:
        for name in self._services():
            self._stack(f"start --timeout 6 --stable 0 {name}")

    def restart(self) -> None:
        for name in self.user.some(self._services()):
            self._stack(f"restart --timeout 6 --stable 0 {name}")

    def discard_anonymous(self) -> None:
        for name in self.user.some(self._services()):
            kept = {one for one in self._volumes() if one.startswith(f"{name}.")}
            for volume in kept:  # no command reaches the files on a node that was removed
                holders = self._ledger.holders(volume)
                if holders and all(self.cluster.hosts[host].is_gone for host in holders):
                    self._ledger.forget(volume)
            self._removing(kept, f"restart -V --timeout 6 --stable 0 {name}")

    def run(self) -> None:
        """Run a service's own command, as the refusal advises, or else a repair beside it."""
        for name in self.user.some(self._services()):
            command = self.user.pick(("", "", "repair"))
            result = self.user.stack(f"run -d {name} {command}")
            if f"stack stop {name}" in result.printed and self._stack(f"stop --timeout 6 {name}"):
                self._stack(f"run -d {name}")
                if self.user.happens(0.5):
                    self.update()

    def end_run(self) -> None:
        runs = [(host, one) for host in self._hosts() for one in host.running() if one.task.one_off]
        for host, container in self.user.some(runs):
            self.user.note(f"{container.name} ends on {host.name}")
            host.kill(container, TaskState.COMPLETE)

    # -- the project's files -----------------------------------------------------------------

    def edit(self) -> None:
        for path in self.user.some(self._repository.source_paths):
            if path in FILES or self.user.happens(0.7):
                name = self.user.pick(SOURCES[path])
                self._repository.edit(name)
                self.user.note(f"a developer edits {name}")
            else:
                name = f"{path}/{self.user.pick(('extra', 'more/extra'))}"
                self.user.note(f"a developer {self._repository.add_or_delete(name)} {name}")
            self._deployments.deploy("--prune")

    def work_locally(self) -> None:
        for path in self.user.some(self._repository.data_paths):
            rewrites, commits = self.user.happens(0.3), self.user.happens(0.25)
            self._repository.work_locally(path, rewrites=rewrites, commits=commits)
            self.user.note(f"the laptop's program writes to ./{path}")
            if rewrites:
                self.user.note("it rewrites its log")
            if commits:
                self.user.note("a developer commits its files")
            self._file.version += self.user.happens(0.5)
            self._deployments.deploy("--prune", self._repository.laptop)

    def use_compose(self) -> None:
        """Let Compose run on the node's checkout, unless a volume has taken its directory over."""
        directory, repository = self._deployments.directory, self._repository
        written = [*repository.data_paths, *(one for one in repository.paths if one == "src")]
        for path in () if directory.is_in_use() else self.user.some(written):
            server = repository.pulled(repository.server)
            self.user.note(f"Compose writes to ./{path} on the node {server.hostname}")
            directory.write_with_compose(path)

    def write_late(self) -> None:
        """Let a container write to storage that it has only read so far."""
        running = [(host, one) for host in self._hosts() for one in host.running()]
        for host, container in self.user.some(running):
            for mount, use, _ in container.mounts:
                if mount.target == IDLE and host.users_of(use.name) == [container]:
                    self.user.note(f"{container.name} writes to {IDLE} on {host.name}")
                    host.note_write(use)
            for path, names in LATE_WRITES.items():
                place = container.place_of(path)
                if place is not None and not place.mounted.mount.read_only:
                    name = self.user.pick(names)
                    self.user.note(f"{container.name} writes ./{path}/{name} on {host.name}")
                    self.seen["late writes"] += 1
                    row = row_of(host.note_write(place.mounted.use))
                    self.cluster.writer(row).append(host.file_at(place) / name)
                    host.storage.look_soon(place.mounted.use.name)

    # -- volumes and nodes -------------------------------------------------------------------

    def drain(self) -> None:
        option = self.user.pick(("", "--move-volumes"))
        self._stack(f"node drain {option} {self._node(self._host())}")

    def reboot(self) -> None:
        """Do as the manual says, and take long."""
        self.drain()
        self.cluster.run_for(3)
        self.long_outage()

    def activate(self) -> None:
        for node in self.cluster.state.nodes:
            if node.spec.availability != "active" and (host := self.cluster.host_of(node.id)):
                self._stack(f"node update --availability active {self._node(host)}")

    def move(self) -> None:
        for name in self.user.some(self._volumes()):
            others = [h for h in self._hosts() if h.name not in self._ledger.holders(name)]
            for host in self.user.some(others):
                self._stack(f"volume move {name} {self._node(host)}")

    def use(self) -> None:
        for name in self.user.some(self._storage()):
            host = self.user.pick(self._hosts())
            used = self.user.stack(f"volume use {name} {self._node(host)}")
            if used.is_done:
                self._deployments.edits.note_replaced(name)
                # A path takes along the one around it, with all that is inside, and says so.
                chosen = [name, *(one for one in used.printed.splitlines() if _overlap(name, one))]
                for other in self._storage() if name.startswith("/") else [name]:
                    if any(_overlap(one, other) for one in chosen):
                        self._ledger.accept(other, host.name)

    def prune(self) -> None:
        self._stack("volume prune -y")

    def remove_volume(self) -> None:
        for name in self.user.some(self._volumes()):
            node = self.user.pick(("", f"--node {self._host().name}"))
            self._removing({name}, f"volume rm {node} {name}")

    def remove_node(self) -> None:
        for node in self.user.some(
            [n for n in self.cluster.state.nodes if n.status.state == "down"]
        ):
            host = self.cluster.host_of(node.id)
            if (host is None or not host.is_connected) and self._stack(f"node rm {node.id}"):
                if host is not None:
                    host.is_gone = True
                    host.power_off()
                same = self.cluster.hosts[node.hostname]
                if same.is_gone and not same.has_reported:
                    self._forget_data_of(same.name)

    def _removing(self, names: set[str], command: str, *, hidden: str = "") -> None:
        self._ledger.may_remove = names
        result = self.user.stack(command, hidden=hidden)
        printed = result.printed.splitlines()
        self._ledger.may_remove = set()
        for name in names & self._ledger.vanished.keys() if result.is_done else ():
            if "--node" not in command or f"--node {self._ledger.vanished[name]}" in command:
                self._ledger.forget(name)
        for name in names & self._ledger.vanished.keys():  # also if the command was half done
            if name not in homes_of(self.cluster.state):
                self._ledger.forget(name)
        if any("removed; " in line and line.endswith("stays as it is") for line in printed):
            self._deployments.edits.forget()  # the user has let go of the directory that had them
        for name in names:  # a host that is away keeps the files, but the user has given them up
            if any(f"{name} on {host}" in printed for host in self._ledger.holders(name)):
                self._ledger.forget(name)

    # -- backups -----------------------------------------------------------------------------

    def back_up(self) -> None:
        for name in self.user.some(self._backed_up()):
            self._stack(f"backup run {name}")

    def recover(self) -> None:
        for name in self.user.some(self._backed_up()):
            if all(host.is_connected for host in self._hosts()):
                self.lose_node()
                self.cluster.run_for(DOWN_AFTER_S + 1)
            self._restore(name)

    def verify(self) -> None:
        for name in self.user.some(self._backed_up()):
            self._stack(f"backup verify {name}")

    def go_back(self) -> None:
        """Restore any backup in place of data that is not lost."""
        for backup in self.user.some(
            [b for node in self.cluster.state.nodes for b in node.backups]
        ):
            self._restore(f"{backup.volume} --id {backup.id[:ID_CHARACTERS]}")

    def _restore(self, arguments: str) -> None:
        self.cluster.is_user_restoring = True
        self._stack(f"backup restore -y {arguments}")
        self.cluster.is_user_restoring = False

    def follow_advice(self) -> None:
        """Remove what the doctor advises to; nobody needs the backups that no service asks for."""
        remedies = " ".join(one.remedy for one in self._findings())
        for command in sorted(
            set(re.findall(r"stack ((?:backup|volume) rm[^,;`]*?_\S+)", remedies))
        ):
            name = command.split()[-1]
            if name not in self._backed_up(running=True) and self._ledger.holders(name):
                self._ledger.may_drop = {name}
            self._stack(command, remark="as the doctor advises")
            self._ledger.may_drop = set()

    def _on_restored(self, name: str, host: str) -> None:
        """Judge a backup that takes the place of a volume.

        `failover_after` accepts the loss if the node has failed while it ran the service, and if the
        service can go on: all that it needs is restored.
        """
        self.user.note(f"a backup of {name} is restored on {host}")
        self._deployments.edits.note_replaced(name)
        if self.cluster.is_user_restoring:
            self._ledger.accept(name, host)
            return
        self.seen["failovers"] += 1
        mounted = list(self._mounted())
        users = {service.id for service, _, one in mounted if one == name}
        fenced = {one for _, mount, one in mounted if policy_of(mount).failover_after_s}
        needed = {one for service, _, one in mounted if service.id in users}
        lost = {one for one in needed if not self._ledger.may_use(one, host)}
        holders = (self.cluster.hosts[one] for one in self._ledger.holders(name))
        if lost <= fenced and not any(one.was_drained for one in holders):
            self._ledger.accept(name, host, by_user=False)

    def back_up_cluster(self) -> None:
        self.user.note("stack backup cluster save")
        self._backup = (
            self.cluster.state,
            {n: self._ledger.holders(n) for n in self._unreportable()},
        )

    def _unreportable(self) -> set[str]:
        """Return the storage of which no report tells: the paths of the hosts."""
        return {name for name in self._storage() if name[0] == "/"}

    def restore_cluster(self) -> None:
        """Restore the cluster on the manager's host, or on a worker after that host is lost."""
        if self._backup is None:
            return
        (state, holders), former = self._backup, self.cluster.manager
        host = self.user.pick([former, *(one for one in self._hosts() if one.is_connected)])
        self.user.note(
            f"the manager {former.name} is lost; stack backup cluster restore on {host.name}"
        )
        self.seen["restores of the cluster"] += 1
        if host is not former:
            former.is_gone = True
            former.power_off()
            self.cluster.cut(former)
        self._deployments.places.note_rollback()
        self._deployments.edits.forget()
        self._losses.note_restore(state)
        self.cluster.exchanges.forget()
        self.cluster.restore(state, host)
        for one in self.cluster.hosts.values():
            if self.cluster.state.node(one.node_id) is None:  # it has joined after the backup
                one.is_gone = True
                one.power_off()
                self.cluster.cut(one)
            if one is not host and all(n.hostname != one.name for n in self.cluster.state.nodes):
                self._forget_data_of(one.name)  # the cluster cannot miss its report
        for name in self._unreportable():  # only the backup can know of it
            if self._ledger.holders(name) != holders.get(name):
                self._ledger.forget(name)

    def _forget_data_of(self, host: str) -> None:
        for name in self._storage():
            if host in self._ledger.holders(name):
                self._ledger.forget(name)

    # -- faults ------------------------------------------------------------------------------

    def lose_node(self) -> None:
        workers = [h for h in self._hosts() if h.is_connected and h is not self.cluster.manager]
        for host in self.user.some([one for one in workers if self._has_data(one)] or workers):
            node = self.cluster.state.node(host.node_id)
            host.was_drained = node is not None and node.spec.availability == "drain"
            host.was_drained &= not host.running()
            self.cluster.cut(host)
            if self.user.happens(0.5):
                self.user.note(f"{host.name} is cut off")
            else:
                self.user.note(f"{host.name} loses power")
                host.power_off()

    def lose_server(self) -> None:
        """Lose the host of a service for good; if it has no data there, it must return."""
        self.cluster.run_for(self._scenario.look_s + 1)
        workers = [one for one in self._hosts() if one is not self.cluster.manager]
        if not self.cluster.is_calm() or not (busy := [one for one in workers if one.running()]):
            return
        host, faults = self.user.pick(busy), self._faults
        expected = self._losses.services_without_data(host)
        self.user.note(f"{host.name} loses power for long")
        self.cluster.cut(host)
        host.power_off()
        has_anonymous = any(map(host.storage.is_anonymous, host.storage.volumes))
        self.cluster.run_for(DOWN_AFTER_S + RETURN_S)
        running = {one.task.service_name for other in self._hosts() for one in other.running()}
        # A deployment with --atomic prunes a service only when its rollout has ended.
        remaining = [name for name in expected if name in self._services()]
        for name in remaining if faults == self._faults else ():
            self.seen["returns without data"] += 1
            if name not in running:
                self._ledger.fail(NO_RETURN, f"{name} has only the project's files, and is down")
        if has_anonymous:
            self.cluster.run_for(LONG_LOSS_S)

    def long_outage(self) -> None:
        """Lose a node for about as long as a failover takes."""
        self.lose_node()
        self.cluster.run_for(self.user.rng.uniform(20, 32))

    def heal(self) -> None:
        for host in self.cluster.hosts.values():
            if host.is_gone and self.cluster.leader is not None and self.user.happens(0.5):
                self.user.note(f"{host.name} joins again")
                self.seen["joins"] += 1
                self.cluster.join(host)
        for host in self._hosts():
            if not host.is_connected or host.delays_statuses or host.delays_volumes:
                self.user.note(f"{host.name} {'reports again' if host.is_connected else 'is back'}")
                host.is_connected, host.was_drained = True, False
                host.delays_statuses = host.delays_volumes = False
                host.wake.set()

    def lose_leader(self) -> None:
        away_s = self.user.pick((0.5, 0.5, 12.0))
        self.user.note(f"the cluster has no leader for {away_s:g} s")
        self.cluster.lose_leader()
        self.cluster.loop.call_later(away_s, self.cluster.elect)

    def delay_reports(self) -> None:
        host, what = self._host(), self.user.pick(("volumes", "volumes", "statuses"))
        self.user.note(f"{host.name} delays its reports of {what}")
        setattr(host, f"delays_{what}", True)

    def ruin(self) -> None:
        uses = [use for host in self._hosts() for one in host.running() for use in one.uses]
        for use in self.user.some(
            [u for u in uses if u.is_written and u.name in self._backed_up()]
        ):
            if self._ledger.holders(use.name) == [use.host]:
                self.user.note(f"{use.task} ruins {use.name}")
                self.seen["ruins"] += 1
                self._ledger.ruin(use.name, use.host)

    def crash(self) -> None:
        for host, one in self.user.some([(h, c) for h in self._hosts() for c in h.running()]):
            self.user.note(f"{one.name} crashes on {host.name}")
            host.kill(one)

    # -- choices -----------------------------------------------------------------------------

    def _stack(self, command: str, *, remark: str = "") -> bool:
        """Type a command; return whether it has ended with 0."""
        return self.user.stack(command, remark=remark).is_done

    def _services(self) -> list[str]:
        return [service.spec.name for service in self.cluster.state.services]

    def _hosts(self) -> list[Host]:
        return [host for host in self.cluster.hosts.values() if not host.is_gone]

    def _host(self) -> Host:
        """Return a host, rather one with data."""
        return self.user.pick([*self._hosts(), *filter(self._has_data, self._hosts())])

    def _has_data(self, host: Host) -> bool:
        return any(host.name in self._ledger.holders(name) for name in self._storage())

    def _node(self, host: Host) -> str:
        """Return the host's name, or its ID if a restored cluster has two nodes of that name."""
        is_clear = sum(node.hostname == host.name for node in self.cluster.state.nodes) == 1
        return host.name if is_clear else host.node_id

    def _storage(self) -> list[str]:
        stored = {name for disk in self._ledger.disks.values() for name in disk.data}
        return sorted((stored | self._ledger.vanished.keys()) - self._ledger.old_copies.keys())

    def _volumes(self) -> list[str]:
        return [name for name in self._storage() if name[0] != "/"]

    def _backed_up(self, *, running: bool = False) -> list[str]:
        mounted = self._mounted(running=running)
        return sorted({name for _, mount, name in mounted if policy_of(mount).backups})

    def _mounted(
        self, slots: int = 0, *, running: bool = False
    ) -> Iterator[tuple[Service, Mount, str]]:
        """Yield the storage that services name, in their slots or in those that are `running`."""
        state = self.cluster.state
        for service in state.services:
            numbers = {t.slot for t in state.tasks_of_service(service.id) if t.is_wanted}
            for slot in numbers if running else range(1, max(slots, service.spec.replicas, 1) + 1):
                named = (one for one in service.spec.task_template.container.mounts if one.source)
                for mount in (*named, *anonymous_mounts(service, slot)):
                    yield service, mount, name_of(mount, slot)


def _overlap(one: str, other: str) -> bool:
    return f"{one}/".startswith(f"{other}/") or f"{other}/".startswith(f"{one}/")
