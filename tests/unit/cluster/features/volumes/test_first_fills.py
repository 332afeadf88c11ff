"""A large path fills its new volume whole or not at all, on a node that suits its services.

The client's archive, files, disks and connections are real, engines are not.
"""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from cluster.api.payloads.stacks import decode_deployment
from cluster.engine.api_version import ApiVersion
from cluster.errors import (
    ClusterError,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unavailable,
)
from cluster.features.volumes.first_fills import FirstFill
from cluster.features.volumes.leader import fill_quotas, transfers
from cluster.locality.homes import homes_of, report_volumes, use_volume
from cluster.model.ids import TokenId
from cluster.model.meta import Meta
from cluster.model.token import DeployToken
from cluster.model.units import Timestamp
from cluster.model.volumes.volume import NodeVolume
from stack.deploy.data.volume_upload import archive_chunks, local_files
from stack.engine_api.volume_archive import FIRST_FILL_LABEL
from stack.engine_api.well_known import NAMESPACE_LABEL
from tests.support.root_mark import needs_root
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.volumes.token_requests import with_token
from tests.unit.cluster.features.volumes.transfer_lab import Lab, running

NAME = "shop_dir-data"
UNFINISHED = NodeVolume(name=NAME, labels={FIRST_FILL_LABEL: ""})


@pytest.fixture
async def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Lab]:
    monkeypatch.setattr(transfers, "REPORTING_S", 0)  # these nodes send no reports
    lab = Lab(tmp_path)
    async with running(lab):
        yield lab


@pytest.fixture
def archive(tmp_path: Path) -> bytes:
    (source := tmp_path / "data").mkdir()
    (source / "rows").write_bytes(b"x" * 200_000)
    os.chown(source / "rows", 999, 999)
    return b"".join(archive_chunks(list(local_files(str(source))), local_files(str(source))))


def service(name: str, *volumes: str, on: str = "", replicas: int = 1) -> dict[str, Any]:
    mounts = [{"Type": "volume", "Source": one, "Target": f"/{one}"} for one in volumes]
    template = {
        "ContainerSpec": {"Image": "i", "Mounts": mounts},
        "Placement": {"Constraints": [f"node.id == {on}"] if on else []},
    }
    spec = {"Name": name, "Labels": {NAMESPACE_LABEL: "shop"}, "TaskTemplate": template}
    return {"Spec": {**spec, "Mode": {"Replicated": {"Replicas": replicas}}}}


async def begin(
    lab: Lab,
    *services: Any,
    size: int = 1,
    is_trial: bool = False,
    token: DeployToken | None = None,
    name: str = NAME,
) -> tuple[str, str]:
    """Return the job and its node; both are empty if the volume exists."""
    body = msgspec.json.encode({"Services": services or [service("db", name)]})
    deployment = decode_deployment(body, ApiVersion(1, 45))
    fill = FirstFill(name, size, "shop", deployment, Timestamp(1), token)
    begun = await lab.control.first_fill(fill, is_trial=is_trial)
    return (begun[0], begun[1].id) if begun else ("", "")


async def send(lab: Lab, job_id: str, data: bytes) -> str:
    await lab.control.write(job_id, 0, data, is_end=True)
    return (await lab.finished(job_id)).error


async def until_receiving(lab: Lab, job_id: str) -> None:
    async with asyncio.timeout(10):
        while not lab.control.job(job_id).steps:
            await asyncio.sleep(0.005)


@needs_root
async def test_the_volume_goes_where_its_whole_group_can_run(lab: Lab, archive: bytes) -> None:
    group = service("db", NAME, "logs"), service("reader", "logs", on="b")
    before = lab.store.view()
    assert await begin(lab, *group, is_trial=True) == ("", "b")
    assert lab.store.view() is before
    job_id, _ = await begin(lab, *group)
    await until_receiving(lab, job_id)
    assert homes_of(lab.store.view())[NAME].hold is not None, "no task starts on the empty volume"
    assert not await send(lab, job_id, archive)
    home, rows = homes_of(lab.store.view())[NAME], lab.b.data(NAME) / "rows"
    assert (home.node_id, home.hold, home.may_create) == ("b", None, False)
    assert (rows.stat().st_size, rows.stat().st_uid) == (200_000, 999)
    assert not list(lab.store.view().services)
    assert await begin(lab, *group) == ("", "")


async def test_it_joins_the_data_of_its_group_or_goes_to_the_chosen_node(lab: Lab) -> None:
    lab.add_volume("logs", lab.b)
    assert await begin(lab, service("db", NAME, "logs"), is_trial=True) == ("", "b")
    with pytest.raises(FailedPrecondition, match="volume logs is on b; b: it does not meet"):
        await begin(lab, service("db", NAME, "logs", on="a"))
    await lab.store.update(lambda tx: use_volume(tx, NAME, lab.node("b")))
    assert await begin(lab, is_trial=True) == ("", "b")


async def test_what_cannot_work_is_refused_before_a_volume_is_made(lab: Lab) -> None:
    with pytest.raises(FailedPrecondition, match=r"a: 1e\+03 TB are needed, and its disk has"):
        await begin(lab, size=10**15)
    on_all_nodes = {"Spec": service("db", NAME)["Spec"] | {"Mode": {"Global": {}}}}
    with pytest.raises(FailedPrecondition, match=r"service db needs a volume .* on each of its"):
        await begin(lab, on_all_nodes)
    with pytest.raises(ClusterError, match="no service of the deployment keeps its data in"):
        await begin(lab, service("db", "other"))
    assert "create" not in (*lab.a.actions, *lab.b.actions)


@needs_root
async def test_no_volume_is_filled_that_exists_or_may_exist(lab: Lab) -> None:
    lab.store.put(replace(lab.node("b"), volumes=(NodeVolume(name=NAME),)))
    assert await begin(lab) == ("", ""), "a user has made it"
    lab.store.put(replace(lab.node("b"), volumes=(UNFINISHED,)))
    lab.b.data(NAME).mkdir(parents=True)
    (lab.b.data(NAME) / "rows").write_text("written")
    assert await begin(lab) == ("", ""), "it was filled, and the cluster has lost its record"
    lab.b.mark("down")
    with pytest.raises(FailedPrecondition, match=f"b may have volume {NAME}, and is down"):
        await begin(lab)
    lab.store.put(replace(lab.node("b"), volumes=None))
    with pytest.raises(FailedPrecondition, match="has not reported its volumes and is down"):
        await begin(lab)


@needs_root
async def test_files_that_no_report_has_shown_are_not_replaced(lab: Lab, archive: bytes) -> None:
    lab.a.data(NAME).mkdir(parents=True)
    (lab.a.data(NAME) / "rows").write_text("written")
    assert "was replaced" in await send(lab, (await begin(lab))[0], archive)
    assert (lab.a.data(NAME) / "rows").read_text() == "written"


@needs_root
@pytest.mark.parametrize("node", ["a", "b"])
async def test_the_next_deployment_takes_over_from_a_killed_client(
    lab: Lab, archive: bytes, node: str
) -> None:
    first, _ = await begin(lab, service("db", NAME, on="b"))
    await lab.control.write(first, 0, archive[:100_000], is_end=False)
    await until_receiving(lab, first)
    await lab.store.update(lambda tx: report_volumes(tx, lab.node("b"), [UNFINISHED]))
    assert await begin(lab, service("db", NAME, on=node), is_trial=True) == ("", node)
    second, _ = await begin(lab, service("db", NAME, on=node))
    assert "another deployment has taken over" in lab.control.job(first).error
    await until_receiving(lab, second)
    await lab.store.update(lambda tx: report_volumes(tx, lab.node("b"), [], removed=[NAME]))
    assert not await send(lab, second, archive)
    assert [one.id for one in (lab.a, lab.b) if one.data(NAME).exists()] == [node]
    assert homes_of(lab.store.view())[NAME].node_id == node


@needs_root
async def test_a_disk_that_runs_full_leaves_no_volume(lab: Lab, archive: bytes) -> None:
    disk, db = lab.b.engine.root, service("db", NAME, on="b")
    subprocess.run(("mount", "-t", "tmpfs", "-o", "size=100k", "disk", disk), check=True)
    try:
        assert await send(lab, (await begin(lab, db, size=0))[0], archive)
        async with asyncio.timeout(10):
            while any(disk.iterdir()):
                await asyncio.sleep(0.01)
    finally:
        subprocess.run(("umount", "--lazy", disk), check=True)
    assert NAME not in homes_of(lab.store.view())
    assert not await send(lab, (await begin(lab, db))[0], archive)


async def test_the_route_needs_the_lease(manager: Client) -> None:
    path, body = f"/stackyard/volumes/{NAME}/fill?stack=shop", {"Services": [service("db", NAME)]}
    await manager("POST", "/stacks/shop/lease", {"Holder": "ann", "Seconds": 30})
    status, answer = await manager("POST", path, body)
    assert (status, "is being deployed by ann" in answer["message"]) == (409, True)


def token_named(name: str) -> DeployToken:
    return DeployToken(id=TokenId(name), meta=Meta(), name=name, digest="", stacks=("shop",))


@needs_root
async def test_a_token_fills_a_volume_and_reaches_no_job_of_others(
    lab: Lab, archive: bytes
) -> None:
    token, other = token_named("ci"), token_named("other")
    job_id, node = await begin(lab, token=token)
    load_id = lab.control.load("data", lab.node("a"))
    for hidden, asking in ((job_id, other), (load_id, token)):
        with pytest.raises(NotFound):
            lab.control.job(hidden, asking)
        with pytest.raises(NotFound):
            await lab.control.write(hidden, 0, b"", is_end=True, token=asking)
    await lab.control.write(job_id, 0, archive, is_end=True, token=token)
    assert not (await lab.finished(job_id)).error
    assert lab.control.job(job_id, token).is_done
    assert (getattr(lab, node).data(NAME) / "rows").stat().st_size == 200_000


@needs_root
async def test_the_quota_of_a_token_counts_the_bytes_that_arrive_and_not_those_announced(
    lab: Lab, archive: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fill_quotas, "MOST_BYTES", 150_000)
    token = token_named("ci")
    with pytest.raises(PermissionDenied, match="a day"):
        await begin(lab, size=150_001, token=token, is_trial=True)
    job_id, _ = await begin(lab, size=1, token=token)
    await lab.control.write(job_id, 0, archive[:100_000], is_end=False, token=token)
    with pytest.raises(PermissionDenied, match="ask an administrator"):
        await lab.control.write(job_id, 100_000, archive[100_000:], is_end=True, token=token)
    assert "a day" in (await lab.finished(job_id)).error
    assert NAME not in homes_of(lab.store.view())
    with pytest.raises(PermissionDenied, match="a day"):
        await begin(lab, size=60_000, token=token)
    assert await begin(lab, size=60_000, token=token_named("other"), is_trial=True)


async def test_a_request_waits_for_the_next_step_or_the_end_of_a_job(lab: Lab, monkeypatch) -> None:
    monkeypatch.setattr("cluster.features.volumes.leader.control.NEWS_WAIT_S", None)
    steps: asyncio.Queue[str] = asyncio.Queue()

    async def work(report) -> None:
        while step := await steps.get():
            report(step)

    job_id = lab.control.start(("data",), work)
    async with asyncio.timeout(60):
        for seen, step in enumerate(("copying", "")):
            asyncio.get_running_loop().call_later(0.01, steps.put_nowait, step)
            await lab.control.until_news(job_id, seen)
            job = lab.control.job(job_id)
            assert (job.steps, job.is_done) == (("copying",), not step)
            await lab.control.until_news(job_id, 0)
        await lab.control.until_news(job_id, 1)
    with pytest.raises(NotFound):
        await lab.control.until_news(job_id, 0, token_named("other"))


async def test_the_jobs_and_chunks_of_a_token_in_the_leaders_memory_are_limited(lab: Lab) -> None:
    token = token_named("ci")
    for number in range(fill_quotas.MOST_JOBS):
        job_id, _ = await begin(lab, token=token, name=f"shop_{number}")
    with pytest.raises(Unavailable, match="volumes already"):
        await begin(lab, token=token)
    chunk = bytes(fill_quotas.MOST_CHUNK_BYTES + 1)
    with pytest.raises(InvalidArgument, match="in one request"):
        await lab.control.write(job_id, 0, chunk, is_end=False, token=token)


async def test_a_token_fills_only_for_a_deployment_that_it_may_make(manager: Client) -> None:
    token = await with_token(manager)
    db = service("shop_db", NAME)
    for path, said in (
        ("other_dir-data/fill?stack=shop", "use volume other_dir-data"),
        (f"{NAME}/fill?stack=other", "use stack other"),
        (f"{NAME}/fill?stack=shop", "--allow host-namespaces"),
    ):
        status, answer = await token("POST", f"/stackyard/volumes/{path}", {"Services": [db]})
        assert status == 403
        assert said in answer["message"]
    assert (await token("POST", f"/stackyard/volumes/{NAME}/load"))[0] == 403
    assert (await token("GET", "/stackyard/volume-jobs/unknown"))[0] == 404
