"""`stackd install` waits for a daemon that starts slowly."""

from pathlib import Path

import pytest

from cluster.daemon.install import services


async def test_the_wait_for_stackd_does_not_start_systemctl_at_each_attempt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    answers = iter([*[False] * 100, True])
    questions = []

    async def answer(_client: object) -> bool:
        return next(answers)

    monkeypatch.setattr(services, "_INTERVAL_S", 0)
    monkeypatch.setattr(services, "_answers", answer)
    monkeypatch.setattr(services, "_restarts", lambda name: questions.append(name) or 0)
    await services.wait_for_daemon(tmp_path / "stackd.sock")
    assert 1 < len(questions) < 10
