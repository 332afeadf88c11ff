"""When a path counts as dead or lossy, and which paths a round probes."""

import pytest

from cluster.network.paths.quality import (
    MAX_PATHS_A_ROUND,
    PACKETS,
    ROUND_S,
    NodePath,
    PathQuality,
    due_paths,
)


def after(*answers, quality=None):
    """Return a path after rounds with these numbers of answers."""
    quality = quality or PathQuality()
    for count in answers:
        quality.begin_round(quality.last_round + 1)
        for _ in range(count):
            quality.count_answer(quality.last_round)
        quality.judge()
    return quality


@pytest.mark.parametrize(
    ("answers", "is_dead", "is_lossy"),
    [
        ((), False, False),
        ((4, 4, 0, 0, 0), False, False),
        ((4, 4, 0, 0, 0, 0), True, False),
        ((0, 0, 0, 0, 0, 4), False, False),
        ((4, 3, 0, 0, 0, 2, 4), False, False),  # a short outage
        ((3, 4, 2, 3, 4), False, False),
        ((3, 4, 2, 3, 4, 1), False, True),
        ((3, 3, 3, 3, *[4] * 6), False, True),
        ((3, 3, 3, 3, *[4] * 7), False, False),
    ],
)
def test_rounds_decide_what_a_path_is(answers, is_dead, is_lossy):
    quality = after(*answers)
    assert (quality.is_dead, quality.is_lossy) == (is_dead, is_lossy)


def test_a_late_answer_counts_for_its_own_round():
    quality = after(0, 0, 0, 0)
    quality.count_answer(99)
    quality.judge()
    assert quality.is_dead
    quality.count_answer(2)
    quality.judge()
    assert not quality.is_dead


@pytest.mark.parametrize("peers", [2, 32, 96])
def test_a_dead_path_is_found_within_15_seconds_at_a_bounded_cost(peers):
    paths = {NodePath(index, False): PathQuality() for index in range(peers)}
    broken = NodePath(peers - 1, False)
    rounds = 0
    while not paths[broken].is_dead:
        rounds += 1
        due = due_paths(paths)
        assert len(due) <= MAX_PATHS_A_ROUND
        for path in due:
            paths[path].begin_round(rounds)
            for _ in range(0 if path == broken else PACKETS):
                paths[path].count_answer(rounds)
            paths[path].judge()
    assert (rounds + 1) * ROUND_S <= 15  # the path may break just after a round
