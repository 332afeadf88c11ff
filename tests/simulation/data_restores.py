"""Plays restores of stacks with several volumes, with faults in the middle of their exchanges.

It adds steps to `data_simulation`. `data_exchanges` judges that no restore is half done, and
`data_ledger` that a backup stays as long as a command has said, even if it is damaged.
"""

from random import Random

from cluster.features.volumes.asides import asides_on
from cluster.locality.exchanges import exchanges_in
from cluster.store.backup_pins import pinned_backups, pins_in
from tests.simulation.data_compose_file import STACK
from tests.simulation.data_requests import STEP_S
from tests.simulation.data_scenarios import Project, Scenario, Step
from tests.simulation.data_simulation import DataSimulation

_PROJECTS: tuple[Project, ...] = (
    {"db": ("saved", "shared")},
    {"db": ("saved",), "web": ("shared",)},
    {"db": ("fenced",), "web": ("log",)},
    {"db": ("fenced", "log")},
    {"db": ("saved", "VOLUME"), "web": ("./uploads:saved",)},
)
_WEIGHTS = {
    "keep_backup": 3,
    "restore_stack": 4,
    "restore_volume": 2,
    "undo": 3,
    "damage": 0.7,
    "move": 1,
    "update": 0.5,
    "long_outage": 1,
    "heal": 4,
}
_STEPS = 8
_EXCHANGE_STEPS = 6  # a fault comes within so many steps after the first prepared exchange


def restore_scenario_of(seed: int) -> Scenario:
    rng = Random(seed)
    kinds = rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=_STEPS)
    steps = (Step(kind, rng.randrange(1 << 30), rng.choice((0.3, 6.0, 6.0))) for kind in kinds)
    return Scenario(rng.choice(_PROJECTS), (Step("update", seed), *steps, Step("heal", seed, 25.0)))


class RestoreSimulation(DataSimulation):
    """One run of such a scenario."""

    def play(self) -> None:
        super().play()
        assert not exchanges_in(self.cluster.state), "all nodes are back, so all is settled"

    def keep_backup(self) -> None:
        for name in self.user.some(self._backed_up()):
            if "is kept until" not in self.user.stack(f"backup run {name}").printed:
                continue
            for node, backup in pinned_backups(
                self.cluster.state, pins_in(self.cluster.state)[-1], name
            ):
                content = self._ledger.disks[node.hostname].backups[name, backup.id]
                self._ledger.promised.append((name, content))
                self.seen["kept backups"] += 1

    def damage(self) -> None:
        for name in self.user.some(self._backed_up()):
            self.user.note(f"the backups of {name} are damaged")
            for host in self._hosts():
                host.storage.damage(name)

    def restore_stack(self) -> None:
        ids = [backup.id for node in self.cluster.state.nodes for backup in node.backups]
        self._restore_with_fault(
            f"--stack {STACK} {self.user.pick(['', *(f'--id {one}' for one in ids)])}"
        )

    def restore_volume(self) -> None:
        backups = [backup for node in self.cluster.state.nodes for backup in node.backups]
        for backup in self.user.some(backups):
            self._restore_with_fault(f"{backup.volume} --id {backup.id}")

    def undo(self) -> None:
        for aside in self.user.some(asides_on(self.cluster.state.nodes)):
            self.seen["undos"] += 1
            self._restore_with_fault(f"--undo {aside.name}")

    def _restore_with_fault(self, arguments: str) -> None:
        fault = self.user.pick((None, self.lose_leader, self.lose_node))
        delay_s = self.user.rng.uniform(0, _EXCHANGE_STEPS * STEP_S)

        def on_prepared(_host: str) -> None:
            self.cluster.on_prepared = lambda _: None
            if fault is not None:
                self.seen["faults in exchanges"] += 1
                self.cluster.loop.call_later(delay_s, fault)

        self.cluster.on_prepared = on_prepared
        self._restore(arguments)
        self.cluster.on_prepared = lambda _: None
        self.cluster.run_for(_EXCHANGE_STEPS * STEP_S)
