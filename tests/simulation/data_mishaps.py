"""Plays volumes that run empty, fail or go back in time, and commands that Ctrl-C interrupts.

It adds steps to `data_simulation`, and all judgments of `data_ledger` apply. Besides, each volume
that can be read must get backups, and an interrupted command must do what it says.
"""

import io
import tarfile
from random import Random
from unittest.mock import patch

from cluster.locality.homes import homes_of
from tests.simulation.data_compose_file import STACK
from tests.simulation.data_hosts import Host
from tests.simulation.data_ledger import HIDDEN_DATA, Use, is_ruined
from tests.simulation.data_programs import row_of
from tests.simulation.data_scenarios import Project, Scenario, Step
from tests.simulation.data_simulation import DataSimulation
from tests.simulation.data_user import WRONG_USAGE

HELD_UP = "a volume that can be read gets no backups"
NO_WHOLE_MOMENT = "the last backup with all volumes of a service is removed"
NOT_CANCELLED = "an interrupted command replaces or moves data, and does not say so"
LEFT_STOPPED = "an interrupted command leaves a service stopped or a volume held"

_PROJECTS: tuple[Project, ...] = (
    {"db": ("saved",)},
    {"db": ("saved", "shared")},
    {"db": ("saved", "shared"), "web": ("log",)},
    {"db": ("fenced", "log")},
    {"db": ("saved", "VOLUME")},
)
_WEIGHTS = {
    "empty": 4,
    "refill": 2,
    "break_volume": 3,
    "mend": 1,
    "put_disk_back": 1,
    "back_up": 3,
    "expect_backups": 1,
    "interrupt_restore": 2,
    "interrupt_move": 2,
    "interrupt_load": 1.5,
    "interrupt_rollback": 1.5,
    "move": 1,
    "long_outage": 1,
    "lose_leader": 0.5,
    "heal": 2,
}
_STEPS = 8
_LATEST_INTERRUPT_S = 5.0  # most jobs have ended by then
_SETTLING_S = 20.0  # for an election, a job, and the start of services
_TWO_RUNS_S = 80.0
_INTERRUPTED = 130
_SHOWN_LINES = 4


def mishap_scenario_of(seed: int) -> Scenario:
    rng = Random(seed)
    kinds = rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=_STEPS)
    steps = [Step(kind, rng.randrange(1 << 30), rng.choice((0.3, 6.0, 6.0))) for kind in kinds]
    all_steps = (Step("update", seed), *steps, Step("expect_backups", seed, 0.0))
    return Scenario(rng.choice(_PROJECTS), all_steps, has_block=True)


class MishapSimulation(DataSimulation):
    """One run of such a scenario."""

    def __init__(self, scenario: Scenario) -> None:
        super().__init__(scenario)
        self._whole: set[frozenset[str]] = set()  # volumes that have had backups of one moment

    # -- what happens to volumes -------------------------------------------------------------

    def empty(self) -> None:
        for use in self.user.some(self._uses()):
            self.user.note(f"{use.task} deletes all files of {use.name}")
            self.seen["emptied volumes"] += 1
            self._ledger.empty(use.name, use.host)

    def refill(self) -> None:
        """Let a volume that was emptied get a small file, or as much data as before."""
        for use in self.user.some(
            [u for u in self._uses() if is_ruined(self._ledger.newest[u.name])]
        ):
            if self.user.happens(0.5):
                self.user.note(f"{use.task} writes a small file to {use.name}")
                self._ledger.write(use)
            else:
                self.user.note(f"{use.task} fills {use.name} again")
                self._ledger.replace(use.name, use.host, frozenset({self._ledger.next_write()}))

    def break_volume(self) -> None:
        for use in self.user.some(self._uses()):
            self.mend()
            is_unreadable = self.user.happens(0.5)
            self.user.note(f"{use.name} is {'unreadable' if is_unreadable else 'too large'}")
            self.seen["failing volumes"] += 1
            for storage in (host.storage for host in self._hosts()):
                (storage.unreadable if is_unreadable else storage.too_large).add(use.name)
            self._stack(f"backup run --keep 0 {use.name}")

    def mend(self) -> None:
        for host in self._hosts():
            host.storage.unreadable.clear()
            host.storage.too_large.clear()

    def put_disk_back(self) -> None:
        """Take a snapshot of a volume's disk, back up later writes, and go back to the snapshot."""
        self._calm_down()
        self.mend()
        for use in self.user.some(self._uses()):
            name = use.name
            host = self.cluster.hosts[use.host]
            content = self._ledger.newest[name]
            last_run = host.storage.last_runs.get(name, 0)
            self._ledger.write(use)
            if not self._stack(f"backup run --keep 0 {name}"):
                return
            self.user.note(f"the disk of {name} goes back to a snapshot from before that backup")
            self.seen["disks put back"] += 1
            self._ledger.promised.append((name, self._ledger.newest[name]))
            self._ledger.put_back.add(name)
            host.power_off()
            self._ledger.replace(name, host.name, content)
            host.storage.last_runs[name] = last_run
            host.wake.set()
            self.expect_backups()
            if not any(f"{name} has gone back in time" in one.text for one in self._findings()):
                self._ledger.fail(HIDDEN_DATA, f"the doctor does not say that {name} went back")

    def back_up(self) -> None:
        for name in self.user.some(self._backed_up()):
            self._stack(f"backup run --keep 0 {name}")  # so only the usual rules keep it

    def expect_backups(self) -> None:
        """Judge that the schedule backs up what services have written, whatever others do."""
        self._calm_down()
        self._judge()
        storage = self.cluster.manager.storage
        names = {use.name for use in self._uses()} - storage.unreadable - storage.too_large
        written = {name: self._ledger.newest[name] for name in sorted(names)}
        self.cluster.run_for(_TWO_RUNS_S)
        kept = [item for disk in self._ledger.disks.values() for item in disk.backups.items()]
        for name, content in written.items():
            self.seen["backups expected"] += 1
            if not any(volume == name and content <= backup for (volume, _), backup in kept):
                self._ledger.fail(HELD_UP, name)

    # -- interrupts --------------------------------------------------------------------------

    def interrupt_restore(self) -> None:
        self._calm_down()
        for backup in self.user.some(
            [b for node in self.cluster.state.nodes for b in node.backups]
        ):
            subject = self.user.pick((backup.volume, f"--stack {STACK}"))
            self._interrupt(f"backup restore -y {subject} --id {backup.id}")

    def interrupt_move(self) -> None:
        self._calm_down()
        for use in self.user.some(self._uses()):
            target = self.user.pick([host for host in self._hosts() if host.name != use.host])
            self._interrupt(f"volume move {use.name} {target.name}")

    def interrupt_load(self) -> None:
        self._calm_down()
        for use in self.user.some(self._uses()):
            row = row_of(self._ledger.next_write())
            member = tarfile.TarInfo("file")
            member.size = len(row)
            archive = self.cluster.root / "archive.tar"
            with tarfile.open(archive, "w") as tar:
                tar.addfile(member, io.BytesIO(row))
            self._interrupt(f"volume load -y --plain {use.name} -i {archive}")

    def interrupt_rollback(self) -> None:
        self._calm_down()
        self.mend()
        self.update()
        self._calm_down()
        self._interrupt(f"rollback -y --with-data --stable 0 {STACK}")

    def _interrupt(self, command: str) -> None:
        after_s = self.user.rng.uniform(0, _LATEST_INTERRUPT_S)
        shown = command.replace(str(self.cluster.root), "")
        self.user.note(f"stack {shown}  # Ctrl-C after {after_s:.1f} s")
        before = self._directories()
        with patch.object(self.cluster, "is_user_restoring", new=True):
            code, printed = self.cluster.type_and_interrupt(command.split(), after_s)
            self.user.note(f"-> {code}: {' / '.join(printed.splitlines()[-_SHOWN_LINES:])}")
            self.cluster.run_for(_SETTLING_S)
        assert code != WRONG_USAGE, printed
        if code != _INTERRUPTED:
            return
        is_too_late = "too late to cancel" in printed
        kind = " ".join(command.split()[:2]).removesuffix(" -y")
        self.seen[f"{kind} {'interrupted too late' if is_too_late else 'cancelled'}"] += 1
        after = self._directories()
        is_held = any(home.hold for home in homes_of(self.cluster.state).values())
        unused = before.keys() - after.keys()
        if is_too_late:  # a rollback may have gone to a revision without some service
            unused &= {name for _, _, name in self._mounted()}
        if is_held or unused:
            self._ledger.fail(LEFT_STOPPED, shown)
        elif after != before and not is_too_late:
            self._ledger.fail(NOT_CANCELLED, shown)

    def _directories(self) -> dict[str, str]:
        """Return what identifies the directory of each volume that a container runs with."""
        return {
            use.name: host.storage.marks[use.name]
            for host in self._hosts()
            for use in _uses_on(host)
        }

    # -- between the steps -------------------------------------------------------------------

    def _judge(self) -> None:
        running = (container for host in self._hosts() for container in host.running())
        together = {frozenset(use.name for use in container.uses) for container in running}
        for names in together | self._whole:
            if any(_has_whole_moment(host, names) for host in self._hosts()):
                self._whole.add(names)
            elif names in self._whole:
                self._ledger.fail(NO_WHOLE_MOMENT, ", ".join(sorted(names)))
        super()._judge()

    def _on_restored(self, name: str, host: str) -> None:
        super()._on_restored(name, host)
        if self.cluster.is_user_restoring:  # the user has chosen between the two lines of data
            self._ledger.promised[:] = [one for one in self._ledger.promised if one[0] != name]

    def _calm_down(self) -> None:
        self.heal()
        self.cluster.run_for(_SETTLING_S)

    def _uses(self) -> list[Use]:
        """Return the mounts of running containers that have the newest data."""
        uses = (use for host in self._hosts() if host.leader for use in _uses_on(host))
        return [use for use in uses if use.host in self._ledger.holders(use.name)]


def _uses_on(host: Host) -> list[Use]:
    return [use for container in host.running() for use in container.uses]


def _has_whole_moment(host: Host, names: frozenset[str]) -> bool:
    backups = host.storage.lasting_backups()
    moments = {backup.taken_at for backup in backups}
    return any(names <= {one.volume for one in backups if one.shows(at)} for at in moments)
