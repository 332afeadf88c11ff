"""A transfer that hangs does not keep a service stopped."""

import asyncio
import subprocess
from functools import partial

import pytest

from cluster.errors import Unavailable
from cluster.features.volumes import steps
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.leader.pipes import pipe
from cluster.features.volumes.node import programs
from cluster.features.volumes.node.confinement import Extras, closed_host
from tests.support.root_mark import needs_root
from tests.support.volume_trees import digest
from tests.unit.cluster.features.volumes.rsync_pair import by_rsync
from tests.unit.cluster.features.volumes.transfer_lab import lab

__all__ = ["lab"]


LATE_POLL = """
#define _GNU_SOURCE
#include <poll.h>
#include <sys/syscall.h>
#include <unistd.h>

static pid_t parent;
__attribute__((constructor)) static void begin(void) { parent = getpid(); }

int kill(pid_t process, int signal) {
    usleep(100000);
    return syscall(SYS_kill, process, signal);
}

int poll(struct pollfd *files, nfds_t count, int limit_ms) {
    struct timespec at_once = {0, 0};
    if (getpid() != parent) usleep(300000);
    return ppoll(files, count, limit_ms ? NULL : &at_once, NULL);
}
"""
"""Lets a signal reach a forked child just before it polls, and lets no poll time out."""


@needs_root
@pytest.mark.slow
async def test_rsync_ends_although_its_child_gets_the_last_signal_too_early(tmp_path, monkeypatch):
    library = tmp_path / "late.so"
    compiler = ("cc", "-shared", "-fPIC", "-o", library, "-xc", "-")
    subprocess.run(compiler, input=LATE_POLL, text=True, check=True)
    extras = Extras(read={"late.so": library}, files={"etc/ld.so.preload": b"/late.so\n"})
    monkeypatch.setattr(programs, "closed_host", partial(closed_host, extras=extras))
    for name in ("source", "target"):
        (tmp_path / name).mkdir()
    (tmp_path / "source/file").write_text("content")
    await by_rsync(tmp_path / "source", tmp_path / "target")
    assert (tmp_path / "target/file").read_text() == "content"


@pytest.fixture
def hang(lab, monkeypatch):
    """Return a function that makes the nodes hang in a kind of step once the services stop."""
    monkeypatch.setattr(transfers, "STOPPED_S", 0.2)

    def hang_in(kind):
        for node in (lab.a, lab.b):
            usual = node.steps._actions[kind]

            async def handler(step, received, send, usual=usual):
                if getattr(step, "is_final", True):
                    await asyncio.Event().wait()
                return await usual.handler(step, received, send)

            monkeypatch.setitem(node.steps._actions, kind, usual._replace(handler=handler))

    return hang_in


@needs_root
@pytest.mark.slow
@pytest.mark.parametrize("kind", [steps.Freeze, steps.Stage, steps.Digest, steps.PutInPlace])
async def test_a_move_that_hangs_leaves_the_data_at_home_and_can_be_repeated(
    lab, hang, kind, monkeypatch
):
    before = digest(lab.a.data())
    hang(kind)
    assert "after the services were stopped" in (await lab.move()).error
    assert (lab.home.node_id, lab.home.hold) == ("a", None)
    assert digest(lab.a.data()) == before

    monkeypatch.undo()
    monkeypatch.setattr(transfers, "REPORTING_S", 0)
    assert not (await lab.move()).error
    assert digest(lab.b.data()) == before


@needs_root
async def test_a_save_that_hangs_lets_the_services_start(lab, hang):
    hang(steps.Freeze)
    with pytest.raises(Unavailable, match="after the services were stopped"):
        await lab.save(when="stopped")
    assert lab.home.hold is None


@needs_root
async def test_a_load_that_hangs_lets_the_services_start(lab, hang):
    archive = await lab.save()
    hang(steps.PrepareExchange)
    job_id = lab.control.load("data", lab.node("a"))
    await lab.control.write(job_id, 0, archive, is_end=True)
    assert "after the services were stopped" in (await lab.finished(job_id)).error
    assert lab.home.hold is None


@needs_root
async def test_a_pipe_without_progress_ends(lab, hang):
    hang(steps.Stage)
    push = steps.Push(volume="data", transfer_id="t", is_final=True)
    stage = steps.Stage(volume="data", transfer_id="t", is_final=True)
    with pytest.raises(Unavailable, match="from a has made no progress"):
        await pipe(lab.requests, (lab.node("a"), push), (lab.node("b"), stage), idle_s=0.2)
