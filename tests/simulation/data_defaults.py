"""Plays files that say nothing about backups, so that their data has the managers' default policy.

It adds steps to `data_mishaps`, and all judgments of `data_ledger` apply. Besides, the default must
protect what services write, and it may never do harm: not to a release, a task, or the secrecy of
data. The model reads the compose file, and does not ask the product which volumes have the default.

A seed fails if written data has no backup on another node after six calm minutes, or one command
does not restore it. It also fails if a default backup replaces data unasked, is made of a cache or a
declined volume, or goes to a node that the file does not trust.
"""

from random import Random

from cluster.locality.homes import homes_of
from cluster.locality.storage import storage_map
from tests.simulation.data_cluster import DOWN_AFTER_S
from tests.simulation.data_compose_file import CACHE, STACK
from tests.simulation.data_ledger import Content
from tests.simulation.data_mishaps import MishapSimulation
from tests.simulation.data_scenarios import Project, Scenario, Step

UNPROTECTED = "written data has no backup on another node"
UNASKED_RESTORE = "a default backup takes the place of data, and no user has asked for that"
FORBIDDEN_BACKUP = "a default backup goes where it may not"
KEPT_WAITING = "a service does not run in a calm cluster"
FAILED_RELEASE = "a release fails in a calm cluster"
NO_WAY_BACK = "a lost volume does not come back from its default backup"

LABELLED = "node.labels.trusted == yes"
PINNED = "node.hostname == h1"
_KEEPERS = {"": ("h1", "h2", "h3"), LABELLED: ("h1", "h2"), PINNED: ("h1", "h3")}
"""The hosts that may have the data under each constraint; h3 is the manager."""

_PROJECTS: tuple[Project, ...] = (
    {"db": ("plain",)},
    {"db": ("plain", "VOLUME")},
    {"db": ("VOLUME",)},
    {"db": ("./data",)},
    {"db": ("plain", "./conf")},
    {"db": ("plain",), "web": ("./uploads",)},
    {"db": ("plain",), "job": ("plain:ro", "VOLUME")},
    {"db": ("plain",), "web": ("declined",)},
    {"db": ("plain",), CACHE: ("VOLUME",)},
    {"db": ("fenced", "plain")},
)
_WEIGHTS = {
    "release": 4,
    "expect_backups": 2,
    "lose_and_restore": 2,
    "crash_and_return": 2,
    "break_volume": 2,
    "mend": 0.5,
    "ruin": 1,
    "go_back": 1,
    "update": 1,
    "roll_back": 1,
    "remove": 0.7,
    "prune": 1,
    "remove_volume": 1,
    "rename_service": 0.7,
    "interrupt_move": 1,
    "interrupt_rollback": 1,
    "follow_advice": 1,
    "move": 2,
    "drain": 1,
    "outage": 2,
    "lose_node": 1.5,
    "lose_leader": 1,
    "delay_reports": 1,
    "heal": 2,
}
_STEPS = 7
_WAITS_S = (0.3, 6.0, 6.0, 31.0)  # the first backup is due half a minute after the first start
_PROMISED_S = 360.0
"""What was written so long ago is in a backup."""
_LOOK_S = 20.0
_OUTAGE_S = 150.0  # longer than any wait after which the cluster gives a node up


def default_scenario_of(seed: int) -> Scenario:
    rng = Random(seed)
    kinds = rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=_STEPS)
    steps = [Step(kind, rng.randrange(1 << 30), rng.choice(_WAITS_S)) for kind in kinds]
    project = rng.choice(_PROJECTS)
    # A volume with a policy of its own may go to any node, although its service is pinned.
    constraints = ("", "", LABELLED) if "fenced" in project["db"] else ("", "", LABELLED, PINNED)
    first = (Step("label_nodes", 0, 0.0), Step("update", seed, rng.choice(_WAITS_S)))
    all_steps = (*first, *steps, Step("expect_backups", seed, 0.0))
    return Scenario(project, all_steps, constraint=rng.choice(constraints))


class DefaultSimulation(MishapSimulation):
    """One run of such a scenario."""

    def label_nodes(self) -> None:
        for host in _KEEPERS[LABELLED]:
            self._stack(f"node update --label-add trusted=yes {host}")

    def outage(self) -> None:
        self.lose_node()
        self.cluster.run_for(_OUTAGE_S)

    def release(self) -> None:
        """Judge that a release goes out, also while backups fail."""
        self._calm_down()
        self.update()
        self._calm_down()
        self.seen["releases judged"] += 1
        running = (one for host in self._hosts() for one in host.running())
        images = {one.task.spec.container.image for one in running}
        wanted = {f"{role}:{self._file.version}" for role in self._scenario.project}
        if images != wanted and not any(map(self._is_split, self._services())):
            self._ledger.fail(FAILED_RELEASE, f"{sorted(images)} run in place of {sorted(wanted)}")

    def crash_and_return(self) -> None:
        self._calm_down()
        self.crash()
        self._calm_down()

    def expect_backups(self) -> None:
        """Judge that the schedule alone brings what was written to another node in time."""
        self._calm_down()
        self._judge()
        storage = self.cluster.manager.storage
        failing = storage.unreadable | storage.too_large
        uses = [use for use in self._uses() if use.name in set(self._backed_up()) - failing]
        written = {(use.name, use.host): self._ledger.newest[use.name] for use in uses}
        self.seen["default backups expected"] += len(written)
        until_s = self.cluster.loop.time() + _PROMISED_S
        while self._unprotected(written) and self.cluster.loop.time() < until_s:
            self.cluster.run_for(_LOOK_S)
        for name in self._unprotected(written):
            # Volumes on two nodes have no common moment, and the doctor must say so.
            is_told = any(f"volume {name} " in one.text for one in self._findings())
            if not (is_told and any(map(self._is_split, self._services()))):
                self._ledger.fail(UNPROTECTED, name)

    def move(self) -> None:
        """Move only what services mount; other data could go where they may not run."""
        if set(self._volumes()) <= {name for _, _, name in self._mounted()}:
            super().move()

    def lose_and_restore(self) -> None:
        """Cut a worker's power, and judge that one command brings back what it had."""
        self.mend()
        self.expect_backups()
        manager = self.cluster.manager.name
        uses = [use for use in self._uses() if use.name in self._backed_up()]
        for use in self.user.some([one for one in uses if one.host != manager]):
            if self._scenario.constraint == PINNED:
                return  # its service can run nowhere else
            written = self._ledger.newest[use.name]
            self.user.note(f"{use.host} loses power")
            self.cluster.cut(self.cluster.hosts[use.host])
            self.cluster.hosts[use.host].power_off()
            self.cluster.run_for(DOWN_AFTER_S + 1)
            self._restore(use.name)
            self.cluster.run_for(_LOOK_S)
            self.seen["default backups restored"] += 1
            is_back = any(one.name == use.name and one.host != use.host for one in self._uses())
            if not is_back or not written <= self._ledger.newest[use.name]:
                self._ledger.fail(NO_WAY_BACK, use.name)

    def _unprotected(self, written: dict[tuple[str, str], Content]) -> list[str]:
        """Return the volumes whose content, given with their host, no other host has in a backup."""
        lacking = []
        for (name, own_host), content in written.items():
            others = (disk for host, disk in self._ledger.disks.items() if host != own_host)
            kept = (item for disk in others for item in disk.backups.items())
            if not any(volume == name and content <= backup for (volume, _), backup in kept):
                lacking.append(name)
        return lacking

    def _judge(self) -> None:
        # Volumes have to match only while a service needs them together.
        mounted = {name for _, _, name in self._mounted()}
        self._whole = {names for names in self._whole if names <= mounted}
        super()._judge()

    def _removing(self, names: set[str], command: str, *, hidden: str = "") -> None:
        super()._removing(names, command, hidden=hidden)
        gone = {name for name in names if not self._ledger.holders(name)}  # with default backups
        self._whole = {together for together in self._whole if together.isdisjoint(gone)}

    def _watch(self) -> None:
        super()._watch()
        self.cluster.on_backup = self._on_backup

    def _on_backup(self, name: str, host: str) -> None:
        if self._has_none(name) or host not in _KEEPERS[self._scenario.constraint]:
            self._ledger.fail(FORBIDDEN_BACKUP, f"{name} is sent to {host}")

    def _on_restored(self, name: str, host: str) -> None:
        may_fail_over = name == f"{STACK}_fenced"  # by its own policy, which the ledger judges
        if not (self.cluster.is_user_restoring or may_fail_over):
            self._ledger.fail(UNASKED_RESTORE, f"{name} on {host}")
        super()._on_restored(name, host)

    def _calm_down(self) -> None:
        """End all faults of nodes, and judge that every service then runs."""
        self.cluster.elect()
        self.heal()
        self.activate()
        if self._scenario.constraint == PINNED:
            self._move_back()
        super()._calm_down()
        running = {one.task.service_name for host in self._hosts() for one in host.running()}
        for name in sorted(set(self._services()) - running):
            if not self._is_split(name):
                self._ledger.fail(KEPT_WAITING, name)

    def _is_split(self, name: str) -> bool:
        """Whether a service rightly waits, as a user has moved or restored a part of its data.

        That happens to a service that was not deployed at the time.
        """
        state = self.cluster.state
        storages = storage_map(state)
        needed = storages.needs_of(state.service_by_name(name))
        volumes = {volume for one in needed for volume in storages.group_of(one).volumes}
        return len({home.node_id for key, home in homes_of(state).items() if key in volumes}) > 1

    def _move_back(self) -> None:
        """Move back the data that a user has restored or moved where its service cannot run."""
        self.cluster.run_for(_LOOK_S)
        for name in self._volumes():
            home = homes_of(self.cluster.state).get(name)
            if home is not None and home.node_name != "h1":
                self._stack(f"volume move {name} h1")

    def _backed_up(self, *, running: bool = False) -> list[str]:
        mounted = {name for _, _, name in self._mounted(running=running)}
        return [name for name in self._volumes() if name in mounted and not self._has_none(name)]

    def _has_none(self, name: str) -> bool:
        """Whether a volume is to get no backups: its file declines them, or it is a cache."""
        return name == f"{STACK}_declined" or self._losses.is_cache(name)
