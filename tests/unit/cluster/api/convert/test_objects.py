import datetime

from hypothesis import given
from hypothesis import strategies as st

from cluster.api.convert.objects import all_members, rfc3339
from cluster.model.ids import NodeId
from cluster.model.messages.network_counters import NetworkCounters, Traffic
from cluster.model.units import Timestamp
from cluster.rpc.messages import ManagerAddress


def test_a_fraction_has_no_trailing_zeros() -> None:
    assert rfc3339(Timestamp(1_795_425_689_601_449_670)) == "2026-11-23T09:21:29.60144967Z"
    assert rfc3339(Timestamp(1_000_000_000)) == "1970-01-01T00:00:01Z"


def test_an_unset_timestamp_is_gos_zero_time() -> None:
    assert rfc3339(Timestamp(0)) == "0001-01-01T00:00:00Z"


@given(st.integers(min_value=1, max_value=250_000_000_000))
def test_dates_are_those_of_the_calendar(second: int) -> None:
    epoch = datetime.datetime(1970, 1, 1, tzinfo=datetime.UTC)
    expected = (epoch + datetime.timedelta(seconds=second)).isoformat().replace("+00:00", "Z")
    assert rfc3339(Timestamp(second * 1_000_000_000)) == expected


def test_members_have_the_names_of_the_api() -> None:
    address = ManagerAddress(node_id=NodeId("n"), addr="")
    assert all_members(address) == {"NodeID": "n", "Addr": ""}
    counted = all_members(
        NetworkCounters(
            id="i",
            name="",
            traffic=Traffic(sent_bytes=1),
            tunnel=Traffic(),
            connections={},
            forged_packets=0,
        )
    )
    assert counted["Traffic"]["SentBytes"] == 1
