"""The objects of features that query nodes, beside a dispatcher of the tests."""

from functools import cache

from cluster.features.doctor.leader.queries import Doctor
from cluster.features.usage.leader import UsageQueries


@cache
def doctor_of(dispatcher) -> Doctor:
    return Doctor(dispatcher.store, dispatcher, dispatcher.clock, dispatcher.new_id)


@cache
def usage_of(dispatcher) -> UsageQueries:
    return UsageQueries(dispatcher.store, dispatcher, dispatcher.clock, dispatcher.new_id)
