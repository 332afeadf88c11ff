"""Nodes that begin to probe at the same moment do not send at the same moments."""

import random

from cluster.model.messages.diagnosis import PROBE_S
from cluster.network.probe import SEND_INTERVAL_S, send_delays_s

HANDSHAKE_S = 0.005


def test_two_nodes_seldom_send_within_one_handshake_of_each_other():
    first = send_delays_s(random.Random(1))
    second = send_delays_s(random.Random(2))
    gaps_s = [abs(one - other) for one, other in zip(first, second, strict=True)]
    assert sum(gap_s < HANDSHAKE_S for gap_s in gaps_s) < len(gaps_s) / 4


def test_the_delays_do_not_change_the_length_of_a_period():
    delays_s = send_delays_s(random.Random(1))
    assert len(delays_s) * SEND_INTERVAL_S == PROBE_S
    assert all(0 <= delay_s <= SEND_INTERVAL_S for delay_s in delays_s)
