"""Plays what users do and what happens to them, and checks that no data is lost in silence.

A seed makes a compose file and a list of steps. They run against `data_cluster`, and `data_ledger`
judges every start of a container, every removal, and the containers that run after each step.
Steps choose their objects when they run, so any of them can be left out: `shortest` does that
with a sequence that fails.
"""

from __future__ import annotations

import json
import re
import tempfile
import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from random import Random
from typing import Any, NamedTuple, TypeVar

from cluster.daemon.feature_list import FEATURES
from cluster.features.backups.findings import backup_findings
from cluster.locality.policies import policy_of
from cluster.model.container import Mount
from cluster.model.service import Service
from cluster.model.volume_mounts import is_shared
from cluster.store.state import ClusterState
from stack.engine_api.backup_policy import ID_CHARACTERS
from tests.simulation.data_cluster import DOWN_AFTER_S, DataCluster
from tests.simulation.data_hosts import Host, name_of
from tests.simulation.data_ledger import Violation

T = TypeVar("T")

STEPS = 10
STACK = "s"
HOSTS = ("h1", "h2", "h3")

_BACKED_UP = {"backups": 1, "every": "30s", "verify": False}
_VOLUMES: dict[str, dict[str, Any]] = {
    "plain": {},
    "saved": {"x-stack": _BACKED_UP},
    "fenced": {"x-stack": {**_BACKED_UP, "failover_after": "10s"}},
    "log": {"x-stack": {**_BACKED_UP, "failover_after": "10s"}},
    "shared": {"x-stack": {**_BACKED_UP, "shared": True}},
    "slot": {"x-stack": _BACKED_UP},
}
_PROJECTS: tuple[dict[str, tuple[str, ...]], ...] = (
    {"db": ("plain",)},
    {"db": ("saved",)},
    {"db": ("fenced",)},
    {"db": ("fenced", "log")},
    {"db": ("/srv/db",)},
    {"db": ("slot",)},
    {"web": ("shared",)},
    {"db": ("fenced", "plain")},
    {"db": ("saved", "/srv/db")},
    {"db": ("saved",), "job": ("saved:ro", "plain")},
    {"app": ("/srv/app",), "job": ("/srv/app/in",)},
)
"""The mounts of each service; a volume is named after its kind."""

_WEIGHTS = {
    "update": 2,
    "rename_service": 2,
    "rename_volume": 1,
    "scale": 4,
    "roll_back": 2,
    "remove": 1,
    "drain": 1.5,
    "reboot": 0.5,
    "activate": 1,
    "move": 4,
    "use": 1,
    "prune": 2,
    "remove_volume": 1,
    "remove_node": 1.5,
    "back_up": 1.5,
    "verify": 1,
    "go_back": 1,
    "ruin": 1,
    "recover": 2,
    "follow_advice": 1,
    "back_up_cluster": 1,
    "restore_cluster": 1.5,
    "lose_node": 4,
    "long_outage": 2.5,
    "heal": 5,
    "lose_leader": 2,
    "delay_reports": 2,
    "crash": 1,
}
_OF_BACKUPS = ("back_up", "verify", "go_back", "ruin", "recover", "long_outage", "follow_advice")
_THEMES = (
    "update rename_service scale roll_back lose_node heal",
    "move drain prune lose_node lose_leader delay_reports heal",
    "move use recover lose_node restore_cluster heal",
    "back_up verify ruin go_back follow_advice use restore_cluster",
    "long_outage recover lose_leader update heal",
)
"""Kinds of steps that meet in a scenario, beside some random ones."""

_FAULTS = ("lose_node", "heal", "lose_leader", "crash")
_WAITS_S = (0.0, 0.15, 0.3, 1.0, 6.0, 6.0, 6.0)


class Step(NamedTuple):
    """A method of `DataSimulation`, the number from which it chooses, and the time until the next.

    A fault with `after_s` happens that much later, in the middle of the next steps.
    """

    kind: str
    choice: int = 0
    wait_s: float = 6.0
    after_s: float = 0.0


class Scenario(NamedTuple):
    """All that a run depends on."""

    project: dict[str, tuple[str, ...]]
    steps: tuple[Step, ...]
    replicas: int = 1
    order: str = "stop-first"
    stops_s: tuple[float, ...] = (0.5, 0.5, 0.5)


def scenario_of(seed: int) -> Scenario:
    """Return a random scenario."""
    rng = Random(seed)
    project = rng.choice(_PROJECTS)
    mounts = {mount for mounts in project.values() for mount in mounts}
    unfit = set() if any(map(_VOLUMES.get, mounts)) else set(_OF_BACKUPS)
    unfit |= set() if mounts & _VOLUMES.keys() else {"move", "prune", "remove_volume"}
    share, theme = rng.choice((0.15, 0.5)), rng.choice(_THEMES).split()
    kinds = [k for k in _WEIGHTS if k not in unfit and (k in theme or rng.random() < share)]
    steps = [Step("update", 0, rng.choice(_WAITS_S[1:]))]
    chosen = rng.choices(kinds, [_WEIGHTS[kind] for kind in kinds], k=STEPS)
    if "restore_cluster" in chosen:
        chosen.insert(rng.randint(0, chosen.index("restore_cluster")), "back_up_cluster")
    for kind in chosen:
        step = Step(kind, rng.randrange(1 << 30), rng.choice(_WAITS_S))
        if kind in _FAULTS and rng.random() < 0.3:
            step = step._replace(wait_s=0.0, after_s=round(rng.uniform(0.1, 3), 1))
        steps.append(step)
    first = next(iter(project.values()))[0]
    replicas = {"slot": (2, 3), "shared": (1, 2), "saved": (1,), "fenced": (1,)}
    return Scenario(
        project,
        (*steps, Step("heal", seed, 10.0)),
        replicas=rng.choice(replicas.get(first, (1, 1, 1, 2))),
        order=rng.choice(("stop-first", "start-first")),
        stops_s=tuple(rng.choice((0.3, 2.0)) for _ in HOSTS),
    )


def failure_of(scenario: Scenario) -> Exception | None:
    """Play a scenario, and return what it fails with."""
    try:
        DataSimulation(scenario).play()
    except Exception as error:
        return error
    return None


def shortest(scenario: Scenario) -> Scenario:
    """Return a scenario that fails in the same way, and from which no step can be left out."""

    def kind_of(one: Scenario) -> object:
        error = failure_of(one)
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


def story_of(scenario: Scenario) -> str:
    """Return the shortest sequence of commands and faults that fails as a scenario does."""
    simulation = DataSimulation(shortest(scenario))
    try:
        simulation.play()
    except Exception as error:
        place = traceback.extract_tb(error.__traceback__)[-1]
        where = f"{error!r} ({Path(place.filename).name}:{place.lineno})"
        simulation.note(f"FAILED: {error if isinstance(error, Violation) else where}")
    return "\n".join(simulation.story)


class DataSimulation:
    """One run of a scenario; `story` is what has happened."""

    def __init__(self, scenario: Scenario) -> None:
        self.story: list[str] = []
        self.cluster = DataCluster(dict(zip(HOSTS, scenario.stops_s, strict=True)))
        self.cluster.on_restored = self._on_restored
        self.seen: Counter[str] = self.cluster.seen
        self._scenario = scenario
        self._ledger = self.cluster.ledger
        self._rng = Random(0)
        self._version = 0
        self._replicas = scenario.replicas
        self._renamed: set[str] = set()  # services and volumes that have their other name
        self._printed: list[str] = []  # by the last command
        self._is_recovering = False
        self._backup: tuple[ClusterState, dict[str, list[str]]] | None = None

    def play(self) -> None:
        """Run all steps.

        Raises:
            Violation: an invariant does not hold.
        """
        with self.cluster.running():
            for step in self._scenario.steps:
                if step.after_s:
                    self.cluster.loop.call_later(step.after_s, self._do, step)
                else:
                    self._do(step)
                self.cluster.run_for(step.wait_s)
                for host in self.cluster.hosts.values():
                    host.write()
                for error in (*self._ledger.violations, *self.cluster.errors):
                    raise error

    def note(self, text: str) -> None:
        self.story.append(f"{self.cluster.loop.time():6.1f} s  {text}")

    def _do(self, step: Step) -> None:
        self._rng = Random(step.choice)
        getattr(self, step.kind)()

    # -- deployments -------------------------------------------------------------------------

    def update(self) -> None:
        self._version += 1
        self._deploy("--prune" if self._version > 1 else "")

    def rename_service(self) -> None:
        self._renamed ^= {self._pick(list(self._scenario.project))}
        self._deploy(self._pick(("--prune", "--prune", "--prune --atomic", "")))

    def rename_volume(self) -> None:
        mounts = self._pick(list(self._scenario.project.values()))
        self._renamed ^= {self._pick(mounts).partition(":")[0]}
        self._deploy("--prune")

    def scale(self) -> None:
        for service in self._some(list(self.cluster.state.services)):
            replicas = self._pick([n for n in (0, 1, 1, 1, 2, 2, 3) if n != service.spec.replicas])
            self._stack(f"service scale {service.spec.name}={replicas}")

    def roll_back(self) -> None:
        names = [service.spec.name for service in self.cluster.state.services]
        if names and self._rng.random() < 0.3:
            self._stack(f"service rollback -d {self._pick(names)}")
        else:
            self._stack(f"rollback -d {STACK}")

    def remove(self) -> None:
        names = [service.spec.name for service in self.cluster.state.services]
        if names and self._rng.random() < 0.5:
            self._stack(f"service rm {self._pick(names)}")
        else:
            self._stack(f"rm --timeout 4 {STACK}")

    def _deploy(self, options: str) -> None:
        waiting = "-d" if self._rng.random() < 0.8 or self._version < 2 else "--stable 0"
        content, shown = self._file()
        with tempfile.NamedTemporaryFile("w", suffix=".yml") as file:
            json.dump(content, file)
            file.flush()
            hidden = f"-c {file.name} --resolve-image never --timeout 6"
            self._stack(f"deploy {waiting} {options} {STACK}", hidden=hidden, remark=shown)

    def _file(self) -> tuple[dict[str, Any], str]:
        """Return the compose file, and its short form."""
        services, volumes, shown = {}, {}, []
        for role, mounts in self._scenario.project.items():
            sources = []
            for mount in mounts:
                kind, colon, mode = mount.partition(":")
                name = kind + "2" * (kind in self._renamed)
                sources.append((name, f"{colon}{mode}"))
                if kind in _VOLUMES:
                    slot = {"name": f"{STACK}_{name}-{{{{.Task.Slot}}}}"} if kind == "slot" else {}
                    volumes[name] = {**_VOLUMES[kind], **slot}
            name = role + "2" * (role in self._renamed)
            replicas = self._replicas if not services else 1
            services[name] = {
                "image": f"{role}:{self._version}",
                "network_mode": "none",
                "volumes": [f"{one}:/mnt/{n}{mode}" for n, (one, mode) in enumerate(sources)],
                "deploy": {"replicas": replicas, "update_config": {"order": self._scenario.order}},
            }
            listed = " ".join(map("".join, sources))
            shown.append(f"{replicas} x {name} v{self._version} with {listed}")
        remark = f"{', '.join(shown)}; {self._scenario.order}"
        return {"services": services, "volumes": volumes}, remark

    # -- volumes and nodes -------------------------------------------------------------------

    def drain(self) -> None:
        self._stack(f"node drain {self._pick(('', '--move-volumes'))} {self._node(self._host())}")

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
        for name in self._some(self._volumes()):
            others = [h for h in self._hosts() if h.name not in self._ledger.holders(name)]
            for host in self._some(others):
                self._stack(f"volume move {name} {self._node(host)}")

    def use(self) -> None:
        for name in self._some(self._storage()):
            host = self._pick(self._hosts())
            if self._stack(f"volume use {name} {self._node(host)}"):
                for other in self._storage() if name.startswith("/") else [name]:
                    if _overlap(name, other):
                        self._ledger.accept(other, host.name)

    def prune(self) -> None:
        if self._rng.random() < 0.5:
            self._stack("volume prune")
            return
        mounted = {name for _, _, name in self._mounted(slots=3)}
        self._removing(set(self._volumes()) - mounted, "volume prune --all")

    def remove_volume(self) -> None:
        for name in self._some(self._volumes()):
            node = self._pick(("", f"--node {self._host().name}"))
            self._removing({name}, f"volume rm {node} {name}")

    def remove_node(self) -> None:
        for node in self._some([n for n in self.cluster.state.nodes if n.status.state == "down"]):
            host = self.cluster.host_of(node.id)
            if (host is None or not host.is_connected) and self._stack(f"node rm {node.id}"):
                if host is not None:
                    host.is_gone = True
                    host.power_off()
                same = self.cluster.hosts[node.hostname]
                if same.is_gone and not same.has_reported:
                    self._forget_data_of(same.name)

    def _removing(self, names: set[str], command: str) -> None:
        self._ledger.may_remove = names
        self._stack(command)
        self._ledger.may_remove = set()
        for name in names:  # a host that is away keeps the files, but the user has given them up
            if any(f"{name} on {host}" in self._printed for host in self._ledger.holders(name)):
                self._ledger.forget(name)

    # -- backups -----------------------------------------------------------------------------

    def back_up(self) -> None:
        for name in self._some(self._backed_up()):
            self._stack(f"backup run {name}")

    def recover(self) -> None:
        for name in self._some(self._backed_up()):
            if all(host.is_connected for host in self._hosts()):
                self.lose_node()
                self.cluster.run_for(DOWN_AFTER_S + 1)
            self._restore(name)

    def verify(self) -> None:
        for name in self._some(self._backed_up()):
            self._stack(f"backup verify {name}")

    def go_back(self) -> None:
        """Restore any backup in place of data that is not lost."""
        for backup in self._some([b for node in self.cluster.state.nodes for b in node.backups]):
            self._restore(f"{backup.volume} --id {backup.id[:ID_CHARACTERS]}")

    def _restore(self, arguments: str) -> None:
        self._is_recovering = True
        self._stack(f"backup restore {arguments}")
        self._is_recovering = False

    def follow_advice(self) -> None:
        """Remove what the doctor advises to; nobody needs the backups that no service asks for."""
        state, now = self.cluster.state, self.cluster.clock.now()
        found = [one for feature in FEATURES for one in feature.findings(state, now)]
        found += backup_findings(state, now, lambda *_, **__: "")
        remedies = " ".join(one.remedy for one in found)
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
        self.note(f"a backup of {name} is restored on {host}")
        if self._is_recovering:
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
        self.note("stack backup cluster save")
        self._backup = (
            self.cluster.state,
            {n: self._ledger.holders(n) for n in self._unreportable()},
        )

    def _unreportable(self) -> set[str]:
        """Return the storage of which no report tells the newest: paths, and volumes of replicas."""
        several = {
            name
            for service, mount, name in self._mounted()
            if service.spec.replicas > 1 and name == mount.source and not is_shared(mount)
        }
        return several | {name for name in self._storage() if name[0] == "/"}

    def restore_cluster(self) -> None:
        """Restore the cluster on the manager's host, or on a worker after that host is lost."""
        if self._backup is None:
            return
        (state, holders), former = self._backup, self.cluster.manager
        host = self._pick([former, *(one for one in self._hosts() if one.is_connected)])
        self.note(f"the manager {former.name} is lost; stack backup cluster restore on {host.name}")
        self.seen["restores of the cluster"] += 1
        if host is not former:
            former.is_gone = True
            former.power_off()
            self.cluster.cut(former)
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
        for host in self._some([one for one in workers if self._has_data(one)] or workers):
            node = self.cluster.state.node(host.node_id)
            host.was_drained = node is not None and node.spec.availability == "drain"
            host.was_drained &= not host.running()
            self.cluster.cut(host)
            if self._rng.random() < 0.5:
                self.note(f"{host.name} is cut off")
            else:
                self.note(f"{host.name} loses power")
                host.power_off()

    def long_outage(self) -> None:
        """Lose a node for about as long as a failover takes."""
        self.lose_node()
        self.cluster.run_for(self._rng.uniform(20, 32))

    def heal(self) -> None:
        for host in self.cluster.hosts.values():
            if host.is_gone and self.cluster.leader is not None and self._rng.random() < 0.5:
                self.note(f"{host.name} joins again")
                self.seen["joins"] += 1
                self.cluster.join(host)
        for host in self._hosts():
            if not host.is_connected or host.delays_statuses or host.delays_volumes:
                self.note(f"{host.name} {'reports again' if host.is_connected else 'is back'}")
                host.is_connected, host.was_drained = True, False
                host.delays_statuses = host.delays_volumes = False
                host.wake.set()

    def lose_leader(self) -> None:
        away_s = self._pick((0.5, 0.5, 12.0))
        self.note(f"the cluster has no leader for {away_s:g} s")
        self.cluster.lose_leader()
        self.cluster.loop.call_later(away_s, self.cluster.elect)

    def delay_reports(self) -> None:
        host, what = self._host(), self._pick(("volumes", "volumes", "statuses"))
        self.note(f"{host.name} delays its reports of {what}")
        setattr(host, f"delays_{what}", True)

    def ruin(self) -> None:
        uses = [use for host in self._hosts() for one in host.running() for use in one.uses]
        for use in self._some([u for u in uses if u.is_written and u.name in self._backed_up()]):
            if self._ledger.holders(use.name) == [use.host]:
                self.note(f"{use.task} ruins {use.name}")
                self.seen["ruins"] += 1
                self._ledger.ruin(use.name, use.host)

    def crash(self) -> None:
        for host, one in self._some([(h, c) for h in self._hosts() for c in h.running()]):
            self.note(f"{one.uses[0].task} crashes on {host.name}")
            host.kill(one)

    # -- choices -----------------------------------------------------------------------------

    def _stack(self, command: str, *, hidden: str = "", remark: str = "") -> bool:
        """Type a command; return whether it has ended with 0."""
        words = command.split()
        self.note(f"stack {' '.join(words)}{remark and f'  # {remark}'}")
        line = len(self.story) - 1
        code, printed = self.cluster.type([*words, *hidden.split()])
        assert code != 2, printed
        self._printed = printed.splitlines()
        if code:
            self.story[line] += f"  -> {code}: {printed.strip().splitlines()[-1][:140]}"
        name = " ".join(words[: 2 if words[0] in ("service", "volume", "node", "backup") else 1])
        self.seen[f"{name}{' refused' * bool(code)}"] += 1
        return not code

    def _pick(self, choices: Sequence[T]) -> T:
        return choices[int(self._rng.random() * len(choices))]

    def _some(self, choices: Sequence[T]) -> list[T]:
        return [self._pick(choices)] if choices else []

    def _hosts(self) -> list[Host]:
        return [host for host in self.cluster.hosts.values() if not host.is_gone]

    def _host(self) -> Host:
        """Return a host, rather one with data."""
        return self._pick([*self._hosts(), *filter(self._has_data, self._hosts())])

    def _has_data(self, host: Host) -> bool:
        return any(host.name in self._ledger.holders(name) for name in self._storage())

    def _node(self, host: Host) -> str:
        """Return the host's name, or its ID if a restored cluster has two nodes of that name."""
        is_clear = sum(node.hostname == host.name for node in self.cluster.state.nodes) == 1
        return host.name if is_clear else host.node_id

    def _storage(self) -> list[str]:
        return sorted({name for disk in self._ledger.disks.values() for name in disk.data})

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
            assert service.spec.task_template.container_spec is not None
            numbers = {t.slot for t in state.tasks_of_service(service.id) if t.is_wanted}
            for slot in numbers if running else range(1, max(slots, service.spec.replicas, 1) + 1):
                for mount in service.spec.task_template.container_spec.mounts:
                    yield service, mount, name_of(mount, slot)


def _overlap(one: str, other: str) -> bool:
    return f"{one}/".startswith(f"{other}/") or f"{other}/".startswith(f"{one}/")
