"""The times of schedules, also where clocks change."""

import zoneinfo
from datetime import UTC, datetime

import pytest

from cluster.model.services.cron import from_swarm_cronjob, next_time, schedule_problem
from cluster.model.units import SECOND_NS, Timestamp


def times(schedule: str, after: str, count: int) -> list[str]:
    at = Timestamp(int(datetime.fromisoformat(f"{after}Z").timestamp()) * SECOND_NS + 1)
    found = []
    for _ in range(count):
        at = next_time(schedule, at)
        found.append(f"{datetime.fromtimestamp(at // SECOND_NS, UTC):%d %H:%M:%S}")
    return found


@pytest.mark.parametrize(
    ("schedule", "expected"),
    [
        ("0 3 * * *", ["02 03:00:00", "03 03:00:00"]),
        ("15 0 3 * * ?", ["02 03:00:15", "03 03:00:15"]),
        ("*/20 * * * * *", ["01 10:07:20", "01 10:07:40"]),
        ("0 0 * * 0", ["04 00:00:00", "11 00:00:00"]),
        ("0 0 * * 7", ["04 00:00:00", "11 00:00:00"]),
        ("@hourly", ["01 11:00:00", "01 12:00:00"]),
        ("@every 15m", ["01 10:15:00", "01 10:30:00"]),
        ("@every 1h30m", ["01 10:30:00", "01 12:00:00"]),
        ("CRON_TZ=Asia/Tokyo @daily", ["01 15:00:00", "02 15:00:00"]),
    ],
)
def test_a_schedule_has_its_times(schedule: str, expected: list[str]) -> None:
    assert times(schedule, "2026-01-01T10:07:00", 2) == expected


@pytest.mark.parametrize("fields", ["30 2 * * *", "0 30 2 * * *"])
def test_a_fixed_time_comes_once_when_clocks_change(fields: str) -> None:
    schedule = f"TZ=Europe/Berlin {fields}"
    assert times(schedule, "2026-03-28T12:00:00", 2) == ["29 01:00:00", "30 00:30:00"]
    assert times(schedule, "2026-10-24T12:00:00", 2) == ["25 00:30:00", "26 01:30:00"]
    assert times(schedule, "2026-10-25T01:10:00", 1) == ["26 01:30:00"]  # in the repeated hour


def test_a_time_in_every_hour_keeps_its_distance_when_clocks_go_back() -> None:
    found = times("TZ=Europe/Berlin 30 * * * *", "2026-10-25T00:00:00", 3)
    assert found == ["25 00:30:00", "25 01:30:00", "25 02:30:00"]


@pytest.mark.parametrize(
    "schedule",
    [
        *("", "3", "0 24 * * *", "0 0 31 2 *", "0 0 * * 5L/2", "0 0 * * 1#2/2", "@reboot"),
        *("@every", "@every 0s", "@every 10ms", "@every 9999d", "* * * * " + "1," * 200 + "1"),
        *("TZ=Mars/Olympus @daily", "TZ=localtime @daily", "TZ=A/../../x @daily", "TZ=Asia @daily"),
    ],
)
def test_an_invalid_schedule_has_a_reason(schedule: str) -> None:
    assert "is not a valid schedule: " in schedule_problem(schedule)


@pytest.mark.parametrize(
    ("schedule", "days"),
    [
        ("0 3 */7 * 2", "06 08 13 15"),
        ("0 0 3 5 * */6", "03 04 05 10"),
        ("TZ=UTC 0 3 ? * 1/3", "05 08 12 15"),
        ("0 3 * * mon/3", "05 08 12 15"),
        ("0 3 2,* * 1-5/4", "02 05 09 12"),
        ("0 3 */1 * 2", "06 13 20 27"),
        ("@every 24h", "02 03 04 05"),
    ],
)
def test_a_schedule_of_swarm_cronjob_has_the_days_that_it_has_there(
    schedule: str, days: str
) -> None:
    found = times(from_swarm_cronjob(schedule), "2026-01-01T10:07:00", 4)
    assert [one[:2] for one in found] == days.split()


@pytest.mark.parametrize("zone", ["Europe/Berlin", "US/Eastern", "Asia/Calcutta", "CET"])
def test_time_zones_are_known_on_a_host_without_any(zone: str) -> None:
    zoneinfo.reset_tzpath([])
    zoneinfo.ZoneInfo.clear_cache()
    try:
        assert times(f"TZ={zone} @daily", "2026-01-01T10:07:00", 1) != ["02 00:00:00"]
    finally:
        zoneinfo.reset_tzpath()
