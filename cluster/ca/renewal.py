"""Decides when `cluster.daemon.roles.node_certificate` renews, and when it retries."""

from random import Random
from typing import Final

from cluster.ca.authority import BACKDATE_NS
from cluster.ca.identity import NodeIdentity
from cluster.model.units import SECOND_NS, Timestamp

_ATTEMPTS_PER_VALIDITY: Final = 8  # at least so many attempts fit into the life of a certificate
_MOST_DOUBLINGS: Final = 16  # of the delay; this only keeps the power from overflowing
_LEAST_SHARE_OF_DELAY: Final = 0.5  # the rest is random, so that nodes do not all ask at once

_EARLIEST: Final = 0.15
_LATEST: Final = 0.25
"""Of the usual 90 days, 67 are always left, so a node may be switched off for two months."""

_FIRST_RETRY_S: Final = 5.0
_MAX_RETRY_S: Final = 3600.0


def renewal_time(identity: NodeIdentity, rng: Random) -> Timestamp:
    """Return a random time between 15 % and 25 % of a certificate's validity.

    It is random so that nodes that joined together do not renew together. The hour by which
    certificates are backdated does not count.
    """
    begins = identity.not_before + BACKDATE_NS
    share = rng.uniform(_EARLIEST, _LATEST)
    return Timestamp(begins + round((identity.not_after - begins) * share))


def has_clock_jumped(tried_at: Timestamp, now: Timestamp) -> bool:
    """Return whether the clock has moved further since an attempt than any delay lasts.

    The next attempt is then due at once. The delay itself stands still in a suspended machine.
    """
    return abs(now - tried_at) > _MAX_RETRY_S * SECOND_NS


def longest_delay_s(identity: NodeIdentity) -> float:
    """Return a delay between attempts that leaves several of them before a certificate expires."""
    validity_s = (identity.not_after - identity.not_before - BACKDATE_NS) / SECOND_NS
    return max(_FIRST_RETRY_S, validity_s / _ATTEMPTS_PER_VALIDITY)


def retry_delay_s(failures: int, rng: Random) -> float:
    """Return the delay after this number of consecutive failures, starting at 1.

    It doubles from 5 s to an hour; up to half of it is randomly subtracted.
    """
    longest = min(_FIRST_RETRY_S * 2.0 ** min(failures - 1, _MOST_DOUBLINGS), _MAX_RETRY_S)
    return longest * rng.uniform(_LEAST_SHARE_OF_DELAY, 1.0)
