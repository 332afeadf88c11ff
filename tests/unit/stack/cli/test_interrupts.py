"""What commands that replace or move data do and say at Ctrl-C."""

import signal
import tarfile
import threading

import pytest

from stack.features.volumes import transfers
from tests.unit.stack.engine_server import Failure

RUNNING = {"Steps": [], "Error": "", "IsDone": False}
PLAN = {"Target": "h1", "Consequences": [], "Volumes": ["data"], "Choice": "1", "Copies": []}
RESTORE = ("backup", "restore", "data")
MOVE = ("volume", "move", "data", "h2")
LOAD = ("volume", "load", "data", "--plain", "-i", "data.tar")
CANCEL = "/stackyard/volume-jobs/job/cancel"


@pytest.fixture
def interrupted(cli, tmp_path, monkeypatch):
    """Runs a command that gets a real SIGINT during a request; the leader gives an `answer`."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(transfers, "send_archive", lambda *_: None)  # this server reads only JSON
    with tarfile.open("data.tar", "w") as archive:
        archive.addfile(tarfile.TarInfo("file"))

    def run(command, answer, during):
        seen = []

        def respond(method, path, _query, _body):
            if path.endswith(CANCEL):
                seen.append("cancel")
                if isinstance(answer, Failure):
                    raise answer
                return answer
            if path.endswith("/services"):
                return []
            is_poll = path.endswith("/volume-jobs/job")
            if not seen and (is_poll if during == "poll" else method == "POST"):
                seen.append("interrupt")
                signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
            if is_poll:
                return RUNNING | {"IsDone": "cancel" in seen}
            return PLAN if method == "GET" else {"ID": "job"}

        cli.engine.answer = respond
        cli(*command, code=130)
        assert seen == ["interrupt", "cancel"]
        return cli.err

    former = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield run
    signal.signal(signal.SIGINT, former)


@pytest.mark.parametrize("during", ["begin", "poll"])
@pytest.mark.parametrize("command", [RESTORE, MOVE, LOAD])
def test_an_interrupt_cancels_the_job(interrupted, command, during):
    said = interrupted(command, RUNNING | {"IsDecided": False, "Undo": ""}, during)
    assert "data: cancelled: no data was replaced or moved\n" in said


def test_a_late_interrupt_prints_the_undo(interrupted):
    said = interrupted(RESTORE, RUNNING | {"IsDecided": True, "Undo": "stack undo"}, "poll")
    assert "too late to cancel" in said
    assert "`stack undo` takes it back" in said


@pytest.mark.parametrize(
    ("status", "message", "expected"),
    [
        (404, "no such job", "could not be cancelled (the leader has changed)"),
        (503, "no leader", "could not be cancelled (no leader)"),
    ],
)
def test_a_job_that_cannot_be_cancelled_is_not_said_to_be(interrupted, status, message, expected):
    assert expected in interrupted(RESTORE, Failure(status, message), "poll")
