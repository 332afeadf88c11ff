"""A cancelled job leaves the data alone, and a decided one is finished."""

import asyncio
import itertools
from functools import partial
from types import SimpleNamespace

import pytest

from cluster.errors import FailedPrecondition, NotFound
from cluster.features.volumes.leader.cancellation import CANCELLED
from cluster.locality.exchanges import exchanges_in
from tests.support.root_mark import needs_root
from tests.support.volume_trees import digest
from tests.unit.cluster.features.volumes.transfer_lab import is_left, lab

__all__ = ["lab"]


async def cancel_at_step(lab, job_id, number):
    """Cancel a job when a node gets the step with this number, and return what that yields."""
    numbers = itertools.count()
    was_decided = []

    async def carry_out(usual, step, *streams):
        if next(numbers) == number:
            was_decided.append(lab.control.cancel(job_id).is_decided)
        await usual(step, *streams)

    for node in (lab.a, lab.b):
        node.steps.carry_out = partial(carry_out, node.steps.carry_out)
    job = await lab.finished(job_id)
    for node in (lab.a, lab.b):
        del node.steps.carry_out
    assert job.error == ("" if was_decided[0] else CANCELLED)
    assert lab.home.hold is None
    return lab.control.cancel(job_id)


@needs_root
@pytest.mark.slow
async def test_a_move_can_be_cancelled_at_each_step_until_it_is_decided(lab):
    (lab.a.data() / "file").write_text("rows")
    before = digest(lab.a.data())
    for number in itertools.count():
        outcome = await cancel_at_step(lab, lab.control.move("data", lab.node("b")), number)
        if outcome.is_decided:
            break
        assert lab.home.node_id == "a"
        await is_left(lab.a, "_data/file")
        await is_left(lab.b)
    assert number > 5
    assert (lab.home.node_id, digest(lab.b.data())) == ("b", before)
    assert outcome.undo == "stack volume move data a"


@needs_root
async def test_a_load_can_be_cancelled_at_each_step_until_it_is_decided(lab):
    file = lab.a.data() / "file"
    file.write_text("archived")
    archive = await lab.save()
    file.write_text("present")
    for number in itertools.count():
        job_id = lab.control.load("data", lab.node("a"))
        await lab.control.write(job_id, 0, archive, is_end=True)
        outcome = await cancel_at_step(lab, job_id, number)
        assert not exchanges_in(lab.store.view())
        if outcome.is_decided:
            break
        assert file.read_text() == "present"
        await is_left(lab.a, "_data/file")
    assert number > 2
    assert file.read_text() == "archived"
    assert outcome.undo.startswith("stack backup restore --undo data-aside-")


async def test_a_cancellation_ends_the_wait_for_data_and_is_refused_to_a_token(lab):
    job_id = lab.control.load("data", lab.node("a"))
    while "receiving" not in lab.control.job(job_id).steps:
        await asyncio.sleep(0.01)
    with pytest.raises(NotFound):
        lab.control.cancel(job_id, SimpleNamespace(id="ci"))
    lab.control.cancel(job_id)
    assert (await lab.finished(job_id)).error == CANCELLED


async def test_a_new_move_does_not_join_a_cancelled_one(lab):
    lab.control.cancel(lab.control.move("data", lab.node("b")))
    with pytest.raises(FailedPrecondition, match="wait until that has ended"):
        lab.control.move("data", lab.node("b"))
