"""The fixtures of the API's tests for the routes of features, and two for tests of volumes."""

import contextlib
import os
from unittest.mock import Mock

import pytest

from cluster.features.volumes.node import open_files
from tests.unit.cluster.api.conftest import api, engine_says, local_node, manager, with_engine

__all__ = ["api", "engine_says", "local_node", "manager", "with_engine"]


@pytest.fixture(autouse=True)
def old_copies_keep_their_names(monkeypatch: pytest.MonkeyPatch) -> None:
    """A move would wait for nodes that report nothing here; see `backups/test_old_copies.py`."""
    monkeypatch.setattr("cluster.features.volumes.leader.old_copies.leave_old_copies", Mock())


@pytest.fixture(autouse=True)
def only_own_processes_are_searched(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each update of a mirror would read the open files of all hosts of the labs that run beside."""
    all_ids = open_files._process_ids

    def own_ids() -> list[bytes]:
        own = []
        for process_id in all_ids():
            with contextlib.suppress(ProcessLookupError):
                if os.getpgid(int(process_id)) == os.getpgrp():
                    own.append(process_id)
        return own

    monkeypatch.setattr(open_files, "_process_ids", own_ids)
