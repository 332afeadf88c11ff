"""Plays previews beside ordinary stacks, and checks that none touches the data of another stack.

It uses the cluster, the faults and the ledger of `data_simulation`. All stacks deploy one compose
file, under names that collide and are used again, and with fixed names of volumes that look like a
preview's. `data_owners` judges what happens to each volume.

A seed fails if a preview shares, replaces or removes another stack's data, loses its own before its
end, runs without the data that it was to get, or leaves a volume behind.
"""

import json
from random import Random
from typing import Any

from cluster.store.previews import previews_in
from tests.simulation.data_checkouts import COMPOSE_FILE
from tests.simulation.data_compose_file import STACK
from tests.simulation.data_owners import DEPLOYMENT_LABEL, LEFT_OVER, Owners
from tests.simulation.data_scenarios import HOSTS, Project, Scenario, Step
from tests.simulation.data_simulation import DataSimulation
from tests.simulation.data_user import Result

STEPS = 12
LONG_S = 3600
SETTLE_S = 40.0

_NAMES = ("p", "p", "p", "p_q", "p_q", "s_pr", "q", "q", "q2", "q2", STACK)
"""p owns the names of p_q, s_pr has names that could be those of s, and q2 only begins like q."""

_FIXED_PREFIXES = ("", "", "", "fixed_", "p_", "p_q_")

_PROJECTS: tuple[Project, ...] = (
    {"db": ("saved",)},
    {"db": ("saved", "plain")},
    {"db": ("saved",), "web": ("log",)},
    {"db": ("fenced", "log")},
    {"db": ("saved", "VOLUME")},
    {"db": ("./data:saved", "./conf")},
    {"db": ("slot",)},
    {"web": ("shared",)},
    {"db": ("anonymous", "plain")},
)
_WEIGHTS = {
    "deploy_preview": 5,
    "copy_data": 5,
    "deploy_ordinary": 2,
    "remove_stack": 3,
    "wait": 2,
    "update": 1,
    "back_up": 1,
    "move": 1,
    "lose_node": 2,
    "heal": 3,
    "lose_leader": 3,
    "delay_reports": 1,
}
_FAULTS = ("lose_node", "lose_leader", "heal")
_WAITS_S = (0.0, 0.3, 1.0, 6.0, 6.0)


def preview_scenario_of(seed: int) -> Scenario:
    """Return a random scenario, which begins with an ordinary stack that has backups."""
    rng = Random(f"previews {seed}")
    steps = [Step("update", rng.randrange(1 << 30)), Step("back_up", rng.randrange(1 << 30))]
    for kind in rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=STEPS):
        step = Step(kind, rng.randrange(1 << 30), rng.choice(_WAITS_S))
        if kind in _FAULTS and rng.random() < 0.6:
            step = step._replace(wait_s=0.0, after_s=round(rng.uniform(0.1, 2), 1))
        steps.append(step)
    return Scenario(
        rng.choice(_PROJECTS),
        (*steps, Step("finish", seed)),
        stops_s=tuple(rng.choice((0.3, 2.0)) for _ in HOSTS),
        local_data=rng.choice(("missing", "tracked", "untracked")),
    )


class PreviewSimulation(DataSimulation):
    """One run of a scenario with previews."""

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario)
        self._owners = Owners(self.cluster)
        self._prefixes: dict[str, str] = {}  # of the fixed names in each ordinary stack's file

    def _watch(self) -> None:
        """Judge by owners; the judges of paths know only one stack."""
        self.cluster.on_assigned = self._losses.note_assigned
        self.cluster.on_restored = self._on_restored
        self.cluster.on_start = self._owners.note_start
        self.cluster.on_change = self._owners.note_change

    def _judge(self) -> None:
        for host in self.cluster.hosts.values():
            host.write()
        self._owners.judge()
        for error in (*self._ledger.violations, *self.cluster.errors):
            raise error

    def _on_restored(self, name: str, host: str) -> None:
        if name in self._backed_up():
            super()._on_restored(name, host)
        else:
            self.user.note(f"{name} on {host} gets a backup's data")
            self._ledger.adopted.add(name)

    # -- steps -------------------------------------------------------------------------------

    def update(self) -> None:
        self._file.version += 1
        self._deploy_ordinary(STACK)

    def deploy_ordinary(self) -> None:
        self._deploy_ordinary(self.user.pick(_NAMES))

    def deploy_preview(self) -> None:
        self._deploy_preview(self.user.pick(_NAMES), "")

    def copy_data(self) -> None:
        """Deploy with another stack's data, and after a failure perhaps again, or without it."""
        name = self.user.pick(_NAMES)
        option = f"--data-from {self.user.pick((STACK, STACK, STACK, *self._prefixes))}"
        if self.user.happens(0.3):
            fault = Step(self.user.pick(_FAULTS[:2]), after_s=self.user.rng.uniform(0.1, 1.5))
            self.cluster.loop.call_later(fault.after_s, self._do, fault)
        if not self._deploy_preview(name, option).is_done:
            self.cluster.run_for(self.user.pick((1.0, 45.0)))
            self._deploy_preview(name, self.user.pick((option, "")))

    def remove_stack(self) -> None:
        """Remove any stack; the volumes of an ordinary one must stay."""
        for name in self.user.some(self._owners.stacks):
            self._owners.note_removal(name)
            self._stack(f"rm --timeout 6 {name}")

    def wait(self) -> None:
        self.cluster.run_for(25)

    def finish(self) -> None:
        """Remove all previews in a calm cluster: nothing of them may stay."""
        self.cluster.run_for(15)  # the faults that are still to come
        self.heal()
        self.cluster.run_for(SETTLE_S)
        for stack, preview in list(previews_in(self.cluster.state)):
            if not preview.has_ended:
                self._owners.note_removal(stack.name)
                self._stack(f"rm --timeout 6 {stack.name}")
        self.cluster.run_for(SETTLE_S)
        for stack, _ in previews_in(self.cluster.state):
            self._ledger.fail(LEFT_OVER, f"{stack.name} is still listed")
        self._owners.check_none_left()

    # -- deployments -------------------------------------------------------------------------

    def _deploy_ordinary(self, name: str) -> None:
        """Deploy with names of volumes that no other ordinary stack has: those may share data."""
        prefix = self._prefixes.get(name, self.user.pick(_FIXED_PREFIXES))
        taken = {one or f"{stack}_" for stack, one in self._prefixes.items() if stack != name}
        if (prefix or f"{name}_") in taken:
            prefix = f"of-{name}_"
        self._prefixes[name] = prefix
        self._deploy(name, "", self._owners.begin_ordinary(name), prefix)

    def _deploy_preview(self, name: str, option: str) -> Result:
        lifetime_s = self.user.pick((20, LONG_S, LONG_S))
        number = self._owners.begin_preview(name, lifetime_s)
        options = f"--preview --expires {lifetime_s}s {option}"
        result = self._deploy(name, options, number, self._prefixes[STACK])
        self._owners.end_preview(number, result)
        if result.is_done:
            self.seen["previews deployed"] += 1
        return result

    def _deploy(self, name: str, options: str, number: int, prefix: str) -> Result:
        file = self._repository.pulled(self._repository.laptop).top / COMPOSE_FILE
        file.write_text(json.dumps(self._content(number, prefix)))
        waiting = self.user.pick(("-d", "-d", "--stable 0"))
        return self.user.stack(
            f"deploy {waiting} {options} {name}",
            hidden=f"-c {file} --resolve-image never --timeout 6",
            remark=f"{self._file}{prefix and f'; fixed names {prefix}*'}",
            may_be_invalid=True,
        )

    def _content(self, number: int, prefix: str) -> dict[str, Any]:
        """Return the compose file, whose services say which deployment has made them."""
        content = self._file.content()
        for service in content["services"].values():
            service["deploy"]["labels"] = {DEPLOYMENT_LABEL: str(number)}
        for key, volume in content["volumes"].items():
            if "name" in volume:
                own = prefix or "${COMPOSE_PROJECT_NAME}_"
                volume["name"] = f"{own}{key}-{{{{.Task.Slot}}}}"
            elif prefix:
                volume["name"] = f"{prefix}{key}"
        return content
