"""Plays replicas on one volume, the requests of other clients, and volumes that vanish.

It adds steps to `data_simulation`, and all judgments of `data_ledger` apply: each task has the
newest data, and a database has no second server. A service could meet those by waiting for ever.
So in a calm cluster it must also run after it is scaled, after a drain that can take its data
along, and after a vanished volume is restored.
"""

import json
from collections.abc import Callable
from http import HTTPStatus
from random import Random
from typing import Any

from cluster.engine.volume_directory import source_of
from cluster.features.backups.rules.groups import current_backups
from cluster.model.services.service import Service
from tests.simulation.data_checkouts import COMPOSE_FILE
from tests.simulation.data_compose_file import DATABASES, STACK
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import HIDDEN_DATA
from tests.simulation.data_scenarios import HOSTS, Project, Scenario, Step
from tests.simulation.data_simulation import LONG_LOSS_S, DataSimulation

NEEDLESS_WAIT = "a service waits although it can have its data"
NEEDLESS_REFUSAL = "replicas are refused although they can share their files"

_PROJECTS: tuple[Project, ...] = (
    {"web": ("plain",)},
    {"web": ("saved",), "job": ("saved:ro",)},
    {"job": ("plain:ro",), "web": ("plain",)},
    {"web": ("fenced",)},
    {"web": ("/srv/db",)},
    {"job": ("/srv/db:ro",), "web": ("/srv/db",)},
    {"web": ("./uploads",), "job": ("./uploads:ro",)},
    {"web": ("plain", "VOLUME")},
    {"web": ("slot",)},
    {"web": ("VOLUME",)},
    {"web": ("idle",)},
    {"postgres": ("plain",)},
    {"postgres": ("saved",), "web": ("VOLUME",)},
    {"postgres": ("/srv/db",)},
    {"postgres": ("./data",)},
    {"postgres": ("slot",)},
    {"postgres": ("VOLUME",)},
    {"postgres": ("anonymous",), "redis": ("VOLUME",)},
    {"redis": ("VOLUME",)},
    {"redis": ("plain",)},
)
_WEIGHTS = {
    "scale": 2,
    "scale_by_api": 3,
    "scale_in_file": 2,
    "update": 1,
    "update_by_api": 2,
    "roll_back": 1,
    "drain_by_api": 4,
    "drain": 1,
    "activate": 2,
    "vanish": 2,
    "prune_while_stopped": 2,
    "prune_while_off": 2,
    "bring_back": 2,
    "remove_volume": 1,
    "prune": 1,
    "discard_anonymous": 0.5,
    "down_with_volumes": 0.5,
    "remove": 0.5,
    "use": 0.7,
    "move": 1.5,
    "run": 0.7,
    "stop": 0.5,
    "start": 1,
    "write_late": 1,
    "stall": 2.5,
    "lose_node": 1.5,
    "remove_node": 1,
    "lose_leader": 1.5,
    "delay_reports": 1,
    "crash": 1,
    "heal": 4,
}
_FAULTS = ("lose_node", "lose_leader", "crash", "heal")
_STEPS = 9
_WAITS_S = (0.0, 0.15, 0.3, 1.0, 6.0, 6.0, 6.0)
_SETTLING_S = 20.0  # for a report, a move, and the start of services
_ANONYMOUS = frozenset({"VOLUME", "anonymous", "idle"})
_OF_SLOTS = _ANONYMOUS | {"slot"}

Json = dict[str, Any]


def home_scenario_of(seed: int) -> Scenario:
    rng = Random(seed)
    project = rng.choice(_PROJECTS)
    steps = [Step("update", seed, rng.choice(_WAITS_S[1:]))]
    for kind in rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=_STEPS):
        step = Step(kind, rng.randrange(1 << 30), rng.choice(_WAITS_S))
        if kind in _FAULTS and rng.random() < 0.4:
            step = step._replace(wait_s=0.0, after_s=round(rng.uniform(0.1, 3), 1))
        steps.append(step)
        if kind.startswith("prune_while") and rng.random() < 0.4:
            steps.append(Step("bring_back", step.choice))
    return Scenario(
        project,
        (*steps, Step("heal", seed, 10.0)),
        replicas=rng.choice((1, 1, 2, 3))
        if _may_have_replicas(project, next(iter(project)))
        else 1,
        order=rng.choice(("stop-first", "start-first")),
        stops_s=tuple(rng.choice((0.3, 2.0)) for _ in HOSTS),
        look_s=rng.choice((0.1, 0.1, 3.0)),
    )


class HomeSimulation(DataSimulation):
    """One run of such a scenario."""

    # -- replicas ----------------------------------------------------------------------------

    def scale_in_file(self) -> None:
        self._file.replicas = self.user.pick([n for n in (1, 1, 2, 3) if n != self._file.replicas])
        self._deployments.deploy("--prune")

    def scale_by_api(self) -> None:
        for service in self.user.some(list(self.cluster.state.services)):
            replicas = self.user.pick([n for n in (1, 2, 2, 3) if n != service.spec.replicas])
            was_settled = self._is_settled()
            faults = self._faults
            self.user.note(f"docker service scale {service.spec.name}={replicas}")
            mode = {"Mode": {"Replicated": {"Replicas": replicas}}}
            refusal = self._change(f"/services/{service.id}", lambda spec, new=mode: spec | new)
            if replicas == 1 or not was_settled:
                continue
            if not _may_have_replicas(self._scenario.project, _role_of(service)):
                self.seen["second servers refused"] += bool(refusal)
            elif self._is_split(service):
                continue
            elif not refusal:
                self._expect_all_tasks(faults, "replicas expected")
            elif "starts empty" not in refusal:  # a slot's volume is gone, and has backups
                self._ledger.fail(NEEDLESS_REFUSAL, refusal)

    # -- other clients -----------------------------------------------------------------------

    def update_by_api(self) -> None:
        """Replace the tasks, as ``docker service update`` or ``docker stack deploy`` does."""
        for service in self.user.some(list(self.cluster.state.services)):
            keeps_labels = self.user.happens(0.5)
            command = "service update --force" if keeps_labels else "stack deploy, of"
            self.user.note(f"docker {command} {service.spec.name}")

            def updated(spec: Json, *, keeps_labels: bool = keeps_labels) -> Json:
                template = spec["TaskTemplate"]
                template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
                if not keeps_labels:
                    labels = spec["Labels"].items()
                    spec["Labels"] = {k: v for k, v in labels if k.startswith("com.docker.")}
                return spec

            self.seen["updates by the API"] += not self._change(f"/services/{service.id}", updated)

    def drain_by_api(self) -> None:
        """Drain a node as Docker's client and the dashboard do, which move nothing themselves."""
        host = self._host()
        was_settled = self._is_settled()
        faults = self._faults
        self.user.note(f"docker node update --availability drain {host.name}")
        if self._change(f"/nodes/{host.node_id}", lambda spec: spec | {"Availability": "drain"}):
            return
        self.seen["drains by the API"] += 1
        if was_settled and _ANONYMOUS.issuperset(self._scenario.sources) and self.user.happens(0.5):
            self._expect_all_tasks(faults, "returns after drains expected")

    def _change(self, path: str, changed: Callable[[Json], Json]) -> str:
        """Send the changed spec of an object to Docker's API; return the refusal, if there is one."""
        response = self.cluster.answer("GET", path, b"", {})
        if response.status == HTTPStatus.OK:
            stored = json.loads(response.body)
            target = f"{path}/update?version={stored['Version']['Index']}"
            body = json.dumps(changed(stored["Spec"])).encode()
            response = self.cluster.answer("POST", target, body, {})
        if response.status == HTTPStatus.OK:
            return ""
        refusal: str = json.loads(response.body)["message"]
        self.user.note(f"-> {response.status}: {refusal}")
        return refusal

    # -- volumes that vanish -----------------------------------------------------------------

    def vanish(self) -> None:
        self._prune_engine(self._host())

    def prune_while_stopped(self) -> None:
        """Stop the services, prune the engine, and start them; maybe before the next report."""
        for name in self._services():
            self._stack(f"stop --timeout 6 {name}")
        self.vanish()
        self.cluster.run_for(self.user.pick((0.0, 1.0)))
        self.start()

    def prune_while_off(self) -> None:
        """Prune an engine whose agent does not run, so that its next report comes late."""
        workers = [h for h in self._hosts() if h.is_connected and h is not self.cluster.manager]
        for host in self.user.some([one for one in workers if self._has_data(one)]):
            self.user.note(f"{host.name} reboots without stackd")
            self.cluster.cut(host)
            host.power_off()
            self._prune_engine(host)
            self.cluster.run_for(self.user.pick((1.0, 8.0)))
            self.heal()

    def _prune_engine(self, host: Host) -> None:
        """Remove one or all of the volumes that no container uses."""
        storage = host.storage
        started = (one for one in host.containers.values() if not one.state.is_terminal)
        used = {use.name for one in started for use in one.uses}
        names = [n for n in sorted(storage.volumes.keys() - used) if not source_of(storage.top(n))]
        for name in names if self.user.happens(0.6) else self.user.some(names):
            self.user.note(f"docker volume rm {name}  # on the engine of {host.name}")
            is_known = self._losses.is_known_as_data(name, host)
            storage.vanish(name)
            if self._ledger.vanished.get(name) != host.name:
                continue
            if self._losses.is_cache(name):
                self._ledger.forget(name)
            elif is_known:
                self.seen["vanished volumes"] += 1
            else:
                self.seen["volumes that vanish before any report of their data"] += 1
                self._ledger.forget(name)

    def bring_back(self) -> None:
        """Judge that a service which waits for a vanished volume names its backup, and restore it."""
        self.heal()
        self.activate()
        self.cluster.run_for(_SETTLING_S)
        if self.cluster.is_calm() and self.user.happens(0.5):
            self._create_namesakes()
        state = self.cluster.state
        with_any = {one.volume for node in state.nodes for one in node.backups}
        kept = {name for name in with_any if current_backups(state, name)}
        needed = {name for service, _, name in self._mounted() if service.spec.replicas}
        if not self.cluster.is_calm() or not needed & self._ledger.vanished.keys() & with_any:
            return
        if any(task.is_active for task in state.tasks.find("one-off", "")):
            return  # tasks wait for that first, and it keeps its volumes from being restored
        faults = self._faults
        said = self.cluster.type(["ps", "--no-trunc", STACK])[1]
        self.seen["waits for vanished volumes"] += 1
        lost = self._ledger.vanished.keys() & needed
        command = "stack backup restore" if lost <= kept else "stack backup"  # of earlier data
        if lost <= with_any and command not in said:
            self._ledger.fail(HIDDEN_DATA, f"no reason names a backup: {' '.join(said.split())}")
        for name in sorted(needed & self._ledger.vanished.keys() & kept):
            self._restore(name)
        if self._ledger.vanished.keys() & needed <= kept:
            self._expect_all_tasks(faults, "returns after restores expected")

    def _create_namesakes(self) -> None:
        """Create empty volumes by hand in place of those that the managers know to be gone."""
        for name, host in self._ledger.vanished.items():
            self.user.note(f"docker volume create {name}  # on the engine of {host}")
            self.seen["empty volumes in place of vanished ones"] += 1
            storage = self.cluster.hosts[host].storage
            storage.create(name, {})
            storage.top(name).mkdir(parents=True, exist_ok=True)  # a project may deliver to it
        self.cluster.run_for(_SETTLING_S)

    def down_with_volumes(self) -> None:
        """Remove the stack with its volumes, and deploy it anew."""
        file = self._repository.laptop.top / COMPOSE_FILE
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(json.dumps(self._file.content()))
        self._removing(set(self._volumes()), "down -v -y --timeout 6", hidden=f"-f {file}")
        self.deploy_again()

    # -- faults ------------------------------------------------------------------------------

    def stall(self) -> None:
        """Lose a node for longer than a reboot takes."""
        self.lose_node()
        self.cluster.run_for(LONG_LOSS_S)
        self.seen["stalls"] += 1

    # -- judgments ---------------------------------------------------------------------------

    def _is_settled(self) -> bool:
        """Whether all nodes are active, and all tasks run."""
        is_whole = len(self._hosts()) == len(HOSTS) == len(self.cluster.state.nodes)
        is_calm = is_whole and self.cluster.is_calm() and not self._ledger.vanished
        return is_calm and bool(self.cluster.settled_containers())

    def _is_split(self, service: Service) -> bool:
        """Whether a replica may need volumes on two nodes, as one was moved while it was unused."""
        mounts = set(self._scenario.project[_role_of(service)])
        has_both_kinds = bool(mounts & _OF_SLOTS) and bool(mounts - _OF_SLOTS)
        places = {host for name in self._storage() for host in self._ledger.holders(name)}
        return has_both_kinds and len(places) > 1

    def _expect_all_tasks(self, faults: int, event: str) -> None:
        """Judge that all replicas come to run, unless more than so many faults have happened."""
        self.cluster.run_for(_SETTLING_S)
        if faults != self._faults:
            return
        self.seen[event] += 1
        running = [one.task.service_id for host in self._hosts() for one in host.running()]
        for service in self.cluster.state.services:
            if running.count(service.id) < service.spec.replicas:
                tasks = self.cluster.state.tasks_of_service(service.id)
                reasons = {task.status.error for task in tasks if task.is_wanted}
                self._ledger.fail(NEEDLESS_WAIT, f"{service.spec.name}: {sorted(reasons)}")

    def _judge(self) -> None:
        super()._judge()
        uses = [use for host in self._hosts() for one in host.running() for use in one.uses]
        slots = {(use.name, use.service_id, use.slot) for use in uses}
        has_replicas = len(slots) > len({(use.name, use.service_id) for use in uses})
        self.seen["replicas on one storage judged"] += has_replicas


def _role_of(service: Service) -> str:
    return service.spec.name.removeprefix(f"{STACK}_")


def _may_have_replicas(project: Project, role: str) -> bool:
    """Whether a service is no database, or has other files in each replica."""
    return role not in DATABASES or _OF_SLOTS.issuperset(project[role])
