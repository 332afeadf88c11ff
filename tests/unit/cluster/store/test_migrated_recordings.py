"""The state of each release is migrated once, and nodes report all that a leader of 0.7.0 asks."""

import pytest

from cluster.daemon.roles.former_features import FORMER_FEATURES
from cluster.store.codec import encode_entry
from cluster.store.migrations import migrate
from cluster.store.transaction import Transaction
from tests.support.recordings import RELEASES, recorded_state
from tools.support.builders import seconds


@pytest.mark.parametrize("release", RELEASES)
def test_a_recorded_state_moves_to_format_4_and_then_stays_as_it_is(release):
    first = Transaction(recorded_state(release), seconds(1))
    migrate(first)
    assert encode_entry(first.changes, first.state)[0] == 4
    assert list(first.state.services) == list(recorded_state(release).services)
    second = Transaction(first.state, seconds(2))
    migrate(second)
    assert not second.changes


def test_nodes_report_every_name_that_those_of_the_last_release_did():
    by_settings = {
        "run",
        "paths",
        "directories as volumes",
        "restores into directories",
        "unfenced",
    }
    of_a_proxy_that_the_upgrade_refuses = {"entry"}
    for node in recorded_state("0.7.0").nodes:
        names = set(node.description.features) - by_settings - of_a_proxy_that_the_upgrade_refuses
        assert names == set(FORMER_FEATURES)
