"""The pauses between orders keep a failing domain within the limits of Let's Encrypt."""

import pytest

from cluster.features.proxy import attempts
from cluster.features.proxy.attempts import Attempt

HOUR_S = 3600
BEGIN_S = 1_800_000_000


def failed_validations(arrives_after_s: int) -> list[int]:
    """Return when a domain is validated in a day, if the leader looks every 15 s and all fail."""
    last = Attempt()
    times_s = []
    for now_s in range(BEGIN_S, BEGIN_S + 24 * HOUR_S, 15):
        attempt = attempts.next_attempt(last, now_s, is_here=now_s >= BEGIN_S + arrives_after_s)
        if attempt is not None:
            attempts.begin_validation(attempt, now_s)
            times_s.append(now_s)
            last = attempt
    return times_s


@pytest.mark.parametrize("arrives_after_s", [0, 15, 975, 2895, 5 * HOUR_S])
def test_no_hour_has_more_than_five_failed_validations(arrives_after_s: int) -> None:
    times_s = failed_validations(arrives_after_s)
    assert BEGIN_S + arrives_after_s in times_s, "the arrival of a domain ends the pause"
    assert all(sixth - first >= HOUR_S for first, sixth in zip(times_s, times_s[5:], strict=False))


def test_the_first_pauses_are_short_and_leave_one_validation_an_hour_to_the_user() -> None:
    minutes = [(time_s - BEGIN_S) // 60 for time_s in failed_validations(0)]
    assert minutes[:7] == [0, 1, 6, 22, 60, 124, 252]


def test_a_request_skips_the_pause_but_not_the_wait_that_the_authority_demands() -> None:
    last = Attempt(at_s=BEGIN_S, pause_s=HOUR_S, failures=3, is_requested=True, retry_after_s=100)
    assert attempts.next_attempt(last, BEGIN_S + 99, is_here=False) is None
    assert attempts.next_attempt(last, BEGIN_S + 100, is_here=False) is not None


def test_the_pause_doubles_five_times_and_the_challenges_alternate() -> None:
    last = Attempt(at_s=BEGIN_S)
    seen = []
    for _ in range(7):
        last = attempts.next_attempt(last, last.at_s + last.pause_s, is_here=False)
        seen.append((last.pause_s, attempts.challenge_kind(last)))
    assert [pause_s for pause_s, _ in seen] == [30, 60, 120, 240, 480, 960, 960]
    assert [kind for _, kind in seen[:3]] == ["http-01", "tls-alpn-01", "http-01"]
