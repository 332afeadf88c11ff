from datetime import UTC, datetime, timedelta

from stack.engine_api.timestamps import unix_time


def test_timestamps_equal_those_of_the_standard_library() -> None:
    moment = datetime(1996, 1, 1, 23, 59, 58, tzinfo=UTC)
    for _ in range(2000):
        text = moment.strftime("%Y-%m-%dT%H:%M:%S.123456789Z")
        assert unix_time(text) == int(moment.timestamp()), text
        moment += timedelta(days=17, hours=1, minutes=7, seconds=11)
