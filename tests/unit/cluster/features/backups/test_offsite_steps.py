"""What the leader tells a worker that is to make an off-site backup."""

from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from msgspec.structs import replace

from cluster.features.backups.leader import offsite, repositories
from cluster.features.backups.rules.offsite import write_offsite
from cluster.features.backups.steps import SaveOffsite
from cluster.features.volumes.node.handlers import plain
from cluster.model.volumes.offsite import Destination, Offsite
from cluster.runtime.clock import SystemClock
from tests.support.root_mark import needs_root
from tests.unit.cluster.features.backups.backup_lab import Lab
from tools.support.builders import seconds


@needs_root
@pytest.mark.slow
async def test_a_worker_gets_no_credentials_and_cannot_choose_the_time(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    there = Destination(url="sftp:me@host:/a", password="hush", credentials={"SSH_KEY": "hush"})
    setting, clock = Offsite(destination=there, key="hush", line=1, keep={}), SystemClock()
    await lab.store.update(lambda tx: write_offsite(tx, setting))
    await lab.back_up()
    lab.ask(offsite=True)
    for node in lab.store.view().nodes:
        ahead = tuple(replace(one, taken_at=clock.now() + seconds(10**6)) for one in node.backups)
        lab.store.put(replace(node, backups=ahead))
    # tests/integration/test_offsite_relay.py has the real ones
    monkeypatch.setattr(repositories, "Restic", lambda *_: AsyncMock())
    monkeypatch.setattr(repositories, "relay", lambda request, *_: request.result())
    lab.a.steps.handle(plain(SaveOffsite, save := AsyncMock(return_value=None)))
    saver = offsite.OffsiteBackups(
        lab.store, lab.requests, Mock(), lab.control, Mock(), Mock(), clock
    )
    await saver.save_now(["data"])
    [step] = save.call_args.args
    assert b"hush" not in msgspec.msgpack.encode(step)
    assert step.snapshot.at <= clock.now()
    assert step.bytes_per_s == 50_000_000
