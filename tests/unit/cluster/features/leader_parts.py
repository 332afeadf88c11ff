"""The objects of features that query nodes, beside a dispatcher of the tests."""

import itertools
from functools import cache

from cluster.features.doctor.leader.queries import Doctor
from cluster.features.usage.leader import UsageQueries
from cluster.model.ids import id_from_int
from tests.support.virtual_time import VirtualClock

_numbers = itertools.count(1)


@cache
def doctor_of(store, dispatcher) -> Doctor:
    return Doctor(store, dispatcher, VirtualClock(), _new_id)


@cache
def usage_of(store, dispatcher) -> UsageQueries:
    return UsageQueries(store, dispatcher, VirtualClock(), _new_id)


def _new_id() -> str:
    return id_from_int(next(_numbers))
