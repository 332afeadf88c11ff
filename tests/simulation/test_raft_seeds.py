from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.raft import append, election
from cluster.raft.core import ProposalDropped, RaftCore
from cluster.raft.entry import ConfState
from cluster.raft.membership import Membership, conf_change_error
from cluster.raft.quorum import committed_index
from cluster.raft.raft_log import LostEntries, RaftLog
from cluster.raft.ready import Role
from cluster.raft.state import RaftState
from tests.scenarios.raft.raft_world import RaftWorld
from tests.simulation.raft_simulation import TICKS_IN_AN_HOUR, Simulation
from tests.support.datadriven import run_file
from tools.support.random_cases import cases, seeds

SEEDS = cases(150)
STEPS = 1500
BUDGET = 1000
SCENARIOS = Path(__file__).parents[1] / "scenarios" / "raft"


def test_every_seed_keeps_the_guarantees_of_raft(only_seed: int | None) -> None:
    for seed in seeds(SEEDS, only_seed):
        run(seed)


def test_every_seed_keeps_the_guarantees_while_members_change(only_seed: int | None) -> None:
    for seed in seeds(SEEDS, only_seed):
        run(seed, changeable=True)


@pytest.mark.parametrize("changeable", [False, True])
def test_a_group_survives_periods_of_different_faults(
    changeable: bool, only_seed: int | None
) -> None:
    (seed,) = seeds(1, only_seed)
    simulation = run(seed, changeable=changeable, ticks=TICKS_IN_AN_HOUR / 12)
    if seed == 0:  # others may bring neither
        assert simulation.seen["periods"] > 0
        assert simulation.seen["crashes"] > 0


def run(seed: int, *, changeable: bool = False, ticks: float = 0) -> Simulation:
    simulation = Simulation(seed, changeable=changeable)
    try:
        simulation.play(STEPS, ticks=ticks)
    except (AssertionError, LostEntries) as error:
        error.add_note(f"repeat it with: pytest tests/simulation --seed {seed}")
        raise
    return simulation


# The simulation is worth something only as long as it finds bugs. These are put in on purpose.
# Three bugs need so long a chain of accidents that no budget of seconds finds them; for these there
# are scenarios, see the end.


def messages_are_sent_before_the_write(monkeypatch: pytest.MonkeyPatch) -> None:
    def send(self: RaftState, message: object) -> None:
        (self.messages_after_persist if message.to == self.id else self.messages).append(message)

    monkeypatch.setattr(RaftState, "send", send)


def entries_of_old_terms_are_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    def maybe_commit(state: RaftState) -> bool:
        return state.log.commit_to(committed_index(state.conf.voters, state.match_indexes()))

    monkeypatch.setattr(append, "maybe_commit", maybe_commit)


def candidates_may_lack_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RaftLog, "is_up_to_date", lambda self, index, term: True)


def appends_always_truncate(monkeypatch: pytest.MonkeyPatch) -> None:
    def accept(self: RaftLog, entries: list) -> None:
        if entries and entries[0].index <= self.last_index:
            self._truncate(entries[0].index)
        self._entries.extend(entries)

    monkeypatch.setattr(RaftLog, "accept", accept)


def votes_are_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    handle = election.handle_vote_request

    def forget(state: RaftState, message: object) -> None:
        handle(state, message)
        state.vote = 0

    monkeypatch.setattr(election, "handle_vote_request", forget)


def members_change_before_an_own_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    """The error of the thesis as printed: two leaders step away from one configuration."""

    def propose_conf(self: RaftCore, conf: ConfState) -> int:
        state = self._state
        if state.role is not Role.LEADER or not self.is_conf_committed:
            raise ProposalDropped
        if conf_change_error(state.conf, conf) is not None:
            raise ProposalDropped
        append.append_conf(state, conf)
        return state.log.last_index

    monkeypatch.setattr(RaftCore, "propose_conf", propose_conf)


def members_change_twice_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RaftCore, "is_conf_committed", property(lambda self: True))


def replaced_members_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Membership, "truncate", lambda self, index: False)


MEMBERSHIP = (members_change_twice_at_once,)


@pytest.mark.parametrize(
    ("break_it", "first"),  # the search begins shortly before a seed that has found the bug
    [
        (messages_are_sent_before_the_write, 130),
        (candidates_may_lack_entries, 0),
        (appends_always_truncate, 0),
        (votes_are_forgotten, 0),
        (members_change_twice_at_once, 0),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_the_simulation_finds_an_inserted_bug(
    break_it: Callable[[pytest.MonkeyPatch], None], first: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    for seed in range(first, first + BUDGET):
        try:
            Simulation(seed, changeable=break_it in MEMBERSHIP).play(STEPS, heal=False)
        except (AssertionError, LostEntries) as error:
            print(f"found with seed {seed}: {error}")
            return
    pytest.fail(f"not found in {BUDGET} seeds")


@pytest.mark.parametrize(
    ("break_it", "scenario"),
    [
        (entries_of_old_terms_are_counted, "old_term_commit"),
        (members_change_before_an_own_entry, "members_two_leaders"),
        (replaced_members_stay, "members_replaced"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_scenario_finds_bugs_that_are_too_rare_for_random_runs(
    break_it: Callable[[pytest.MonkeyPatch], None], scenario: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    break_it(monkeypatch)
    with pytest.raises(AssertionError):
        run_file(SCENARIOS / f"{scenario}.txt", RaftWorld().handle, rewrite=False)
