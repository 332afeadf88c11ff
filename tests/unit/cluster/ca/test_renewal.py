"""When certificates are renewed."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.ca.identity import NodeIdentity
from cluster.ca.renewal import has_clock_jumped, renewal_time, retry_delay_s
from cluster.model.ids import ClusterId, NodeId
from cluster.model.units import SECOND_NS, Timestamp
from tests.support.manual_clock import START

HOUR = 3600 * SECOND_NS


@given(st.integers(1, 90 * 24), st.integers())
def test_renewal_leaves_more_than_62_of_90_days(hours: int, seed: int) -> None:
    identity = NodeIdentity(
        node_id=NodeId("n1"),
        role="worker",
        cluster_id=ClusterId("c1"),
        not_before=Timestamp(START - HOUR),
        not_after=Timestamp(START + hours * HOUR),
    )
    share = (renewal_time(identity, random.Random(seed)) - START) / (hours * HOUR)
    assert 0.1 < share < (90 - 62) / 90


@pytest.mark.parametrize(
    ("failures", "longest"), [(1, 5), (2, 10), (5, 80), (11, 3600), (99, 3600)]
)
def test_pauses_between_retries_grow(failures: int, longest: float) -> None:
    delay = retry_delay_s(failures, random.Random(1))
    assert longest / 2 <= delay <= longest


def test_a_jump_of_the_clock_is_more_than_the_longest_delay() -> None:
    assert not has_clock_jumped(START, Timestamp(START + HOUR))
    assert has_clock_jumped(START, Timestamp(START + 24 * HOUR))
    assert has_clock_jumped(START, Timestamp(START - 24 * HOUR))
