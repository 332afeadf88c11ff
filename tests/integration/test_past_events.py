"""A real engine tells a backup what has happened during its pause."""

import time

import pytest

from cluster.engine.engine import Engine

DAY_S = 24 * 3600


@pytest.mark.parametrize("ahead_s", [0, DAY_S])
async def test_the_events_come_at_once_even_if_the_daemons_clock_is_ahead(
    engine, monkeypatch, ahead_s
):
    earlier = engine.api("POST", "/containers/create", {"Image": engine.image})
    real_time = time.time  # noqa: TID251 - the engine does not use the cluster's clock
    since_s = real_time()
    later = engine.api("POST", "/containers/create", {"Image": engine.image})
    monkeypatch.setattr(time, "time", lambda: real_time() + ahead_s)
    async with Engine(engine.socket) as asked:
        actors = {event["Actor"]["ID"] for event in await asked.past_events(since_s)}
    assert later["Id"] in actors
    assert earlier["Id"] not in actors
