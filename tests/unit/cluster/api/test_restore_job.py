"""A restore from an off-site destination is a job, which needs no client to go on."""

import asyncio
from typing import Any

import pytest

from cluster.errors import NotFound
from tests.compat.memory_node import MemoryNode
from tests.unit.cluster.api.api_client import Client

PATH = "/stackyard/elsewhere/restore-cluster"
WORD = "a password of some length"
BODY = {"Passphrase": WORD, "Source": {"Url": "/backup", "Password": WORD}}


@pytest.mark.with_features
@pytest.mark.parametrize("failure", [None, NotFound("no snapshot"), OSError("the disk is full")])
async def test_a_second_client_finds_the_restore_of_the_first(
    api: Client, local_node: MemoryNode, monkeypatch: pytest.MonkeyPatch, failure: Exception | None
) -> None:
    may_end, begun = asyncio.Event(), []

    async def restore(*arguments: Any) -> None:
        begun.append(arguments)
        await may_end.wait()
        if failure:
            raise failure

    monkeypatch.setattr(local_node, "restore", restore)
    status, job = await api("POST", PATH, BODY, job="1")
    assert (status, job["IsNew"]) == (201, True)
    assert await api("POST", PATH, BODY, job="1") == (200, {"ID": job["ID"], "IsNew": False})
    assert not (await api("GET", f"{PATH}/{job['ID']}"))[1]["IsDone"]
    may_end.set()
    _, end = await api("GET", f"{PATH}/{job['ID']}")
    assert (end["IsDone"], end["Error"], len(begun)) == (True, str(failure or ""), 1)
    assert (await api("GET", f"{PATH}/{job['ID']}"))[0] == 404
