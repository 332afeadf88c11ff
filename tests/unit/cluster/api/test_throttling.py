import pytest

from cluster.api.throttling import MIN_INTERVAL_S, PollThrottle
from cluster.store.state import ClusterState

STATE = ClusterState()


def test_a_repeated_poll_is_delayed() -> None:
    throttle = PollThrottle()
    assert throttle.delay_s("a", STATE, 1.0) == 0
    assert throttle.delay_s("a", STATE, 1.0) == pytest.approx(MIN_INTERVAL_S)
    assert throttle.delay_s("a", STATE, 1.0 + MIN_INTERVAL_S) == pytest.approx(MIN_INTERVAL_S)


def test_other_clients_and_changed_states_are_not_delayed() -> None:
    throttle = PollThrottle()
    throttle.delay_s("a", STATE, 1.0)
    assert throttle.delay_s("b", STATE, 1.0) == 0
    assert throttle.delay_s("a", ClusterState(revision=1), 1.0) == 0, "the state has changed"
    assert throttle.delay_s("b", STATE, 1.2) == 0, "the client waits by itself"


def test_old_polls_are_forgotten() -> None:
    throttle = PollThrottle()
    for number in range(1000):
        throttle.delay_s(str(number), STATE, 1.0)
    assert throttle.delay_s("0", STATE, 1.0) == 0
    assert throttle.delay_s("999", STATE, 1.0) > 0
