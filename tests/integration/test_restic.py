"""The real restic, with a directory, with another host and with a bucket."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from cluster.errors import FailedPrecondition, NotFound, Unauthenticated
from cluster.features.backups.node.restic import Restic, check_restic
from cluster.features.volumes.node.files import digest
from cluster.model.volumes.offsite import Destination
from cluster.runtime.task_group import TaskGroup
from tests.integration.restic_places import (
    PASSWORD,
    bucket,
    data,
    restic_on_path,
    small_disk,
    snapshot,
)
from tests.support.control_groups import memory_group
from tests.support.restic_keys import cheapen_key, create_repository
from tools.lab.host import ROOT
from tools.lab.programs import tool
from tools.support.certificates import TestAuthority
from tools.support.free_port import free_port
from tools.support.ssh_server import ssh_server

__all__ = ["bucket", "data", "restic_on_path", "small_disk"]


async def test_a_directory_comes_back_from_another_host_as_it_was(
    data: Path, tmp_path: Path
) -> None:
    keys, back = tmp_path / "ssh", tmp_path / "back"
    back.mkdir()
    with ssh_server(keys, {"UNUSED": "1"}) as server:
        files = {"SSH_KEY": "key", "SSH_KNOWN_HOSTS": "known_hosts"}
        given = {name: (keys / file).read_text() for name, file in files.items()}
        url = f"{server.replace('ssh:', 'sftp:')}/{tmp_path}/there"
        there = Destination(url=url, password=PASSWORD, credentials=given)
        restic = Restic(there, tmp_path / "state")
        await restic.create()
        cheapen_key(tmp_path / "there", PASSWORD)
        await restic.save(data, snapshot(0), {"more": b"text"})
        [saved] = await restic.snapshots()
        await restic.fetch(saved, back)
        (forged := tmp_path / "forged").mkdir()
        with pytest.raises(FailedPrecondition, match="invalid dump"):
            await restic.fetch(replace(saved, is_dump=True), forged)
        assert await restic.read(saved.id, "more") == b"text"
        unknown = replace(there, credentials={**given, "SSH_KNOWN_HOSTS": "none"})
        with pytest.raises(FailedPrecondition, match="ssh cannot log in"):
            await Restic(unknown, tmp_path / "state").open()
    assert digest(back) == digest(data)
    assert (back / "below/large").read_bytes() == (data / "below/large").read_bytes()
    for secret in (PASSWORD, "canary", given["SSH_KEY"].splitlines()[2]):
        search = ["grep", "-rqF", secret, f"{tmp_path}/state", f"{tmp_path}/there"]
        assert subprocess.run(search, check=False).returncode == 1


async def test_a_killed_run_blocks_nothing_and_only_the_own_line_is_forgotten(
    data: Path, tmp_path: Path
) -> None:
    directory = tmp_path / "there"
    create_repository(directory, PASSWORD)
    restic = Restic(Destination(url=str(directory), password=PASSWORD), tmp_path / "state")
    await restic.save(data, snapshot(9, line=1))
    with (data / "endless").open("wb") as file:
        file.truncate(1 << 40)
    async with TaskGroup() as group:
        saving = group.create_task(restic.save(data, snapshot(1, line=2)))
        while not list(directory.glob(f"locks/{'?' * 64}")):
            await asyncio.sleep(0.05)
        saving.cancel()
    (data / "endless").unlink()
    assert list(directory.glob("locks/*"))
    for second in (2, 3):
        await restic.save(data, snapshot(second, line=2))
    await restic.forget((await restic.snapshots())[1:-1], prunes=True)
    left = [replace(one, id="") for one in await restic.snapshots()]
    assert left == [snapshot(9, line=1), snapshot(3, line=2)]


GROWS_BESIDE_AN_UPLOAD = """
import asyncio, sys
from pathlib import Path
processes = Path(sys.argv[1])
processes.write_text("0")
from cluster.features.backups.node.restic import Restic
from cluster.model.volumes.offsite import Destination, OffsiteSnapshot

async def main(there, data, password):
    restic = Restic(Destination(url=there, password=password), Path(there).with_name("state"))
    new = OffsiteSnapshot(at=0, line=0, cluster_id="c")
    held = [b"x" * (120 << 20)]
    saving = asyncio.create_task(restic.save(Path(data), new))
    while not saving.done():
        await asyncio.sleep(0.02)
        if any(Path(there).glob("locks/" + "?" * 64)) and len(processes.read_text().split()) > 1:
            held.append(b"x" * (1 << 20))
    print(repr(saving.exception()))

asyncio.run(main(*sys.argv[2:]))
"""
"""Stands for a database: it is larger than restic, and takes memory for as long as the upload runs."""


async def test_without_memory_restic_is_killed_before_a_larger_process_and_can_run_again(
    data: Path, tmp_path: Path
) -> None:
    directory = tmp_path / "there"
    create_repository(directory, PASSWORD)
    with (data / "endless").open("wb") as file:
        file.truncate(1 << 40)
    with memory_group(256 << 20) as processes:
        command = (sys.executable, "-c", GROWS_BESIDE_AN_UPLOAD, processes, directory, data)
        done = subprocess.run((*command, PASSWORD), cwd=ROOT, stdout=subprocess.PIPE, check=True)
    assert done.stdout.startswith(b"Unavailable('restic was killed on ")
    assert b"memory ran out" in done.stdout
    (data / "endless").unlink()
    restic = Restic(Destination(url=str(directory), password=PASSWORD), tmp_path / "state")
    await restic.save(data, snapshot(1))
    assert len(await restic.snapshots()) == 1


async def test_a_bucket_that_falls_silent_during_an_upload_is_given_up(
    bucket: tuple[Destination, subprocess.Popen[bytes]],
    data: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    (there, server), state = bucket, tmp_path / "state"
    other = (TestAuthority("another").fill(tmp_path / "other") / "ca.pem").read_text()
    given = {**there.credentials, "CA_CERT": other}
    with pytest.raises(FailedPrecondition, match="unknown authority"):
        await Restic(replace(there, credentials=given), state).open()
    restic = Restic(there, state)

    async def fall_silent() -> None:
        while not list(tmp_path.glob(f"s3/bucket/locks/{'?' * 64}")):
            await asyncio.sleep(0.01)
        server.send_signal(signal.SIGSTOP)
        monkeypatch.setattr("cluster.features.backups.node.restic.STALL_S", 2.0)

    (data / "larger").write_bytes(os.urandom(40_000_000))
    async with TaskGroup() as group:
        group.create_task(fall_silent())
        with pytest.raises(FailedPrecondition, match="has stopped responding"):
            await restic.save(data, snapshot(0))
    server.send_signal(signal.SIGCONT)
    monkeypatch.setattr("cluster.features.backups.node.restic.STALL_S", 300.0)
    (data / "larger").unlink()
    await restic.save(data, snapshot(1))
    await restic.save(data, snapshot(2, line=1 << 70))  # as a node that lies might
    assert [replace(one, id="") for one in await restic.snapshots()] == [snapshot(1)]


async def test_each_fault_of_a_destination_is_named(
    data: Path, small_disk: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    there, state = Destination(url=str(small_disk), password=PASSWORD), tmp_path / "state"
    with pytest.raises(NotFound, match="no repository: all managers must have the same share"):
        await Restic(there.repository("data"), state).open()
    await Restic(there, state).create()
    cheapen_key(small_disk, PASSWORD)
    with pytest.raises(Unauthenticated, match="the password is wrong"):
        await Restic(replace(there, password="another"), state).open()
    with pytest.raises(FailedPrecondition, match="no space left on device"):
        await Restic(there, state).save(data, snapshot(0))
    keys = {"AWS_ACCESS_KEY_ID": "the-id", "AWS_SECRET_ACCESS_KEY": "the-key"}
    closed = replace(there, url=f"s3:http://127.0.0.1:{free_port()}/bucket", credentials=keys)
    with pytest.raises(FailedPrecondition, match="connection refused"):
        await Restic(closed, state).open()
    with pytest.raises(FailedPrecondition, match="the directory is missing"):
        await Restic(replace(there, url=f"{tmp_path}/none"), state).create()
    with monkeypatch.context() as patch:
        patch.setenv("PATH", str(tmp_path))
        with pytest.raises(FailedPrecondition, match="restic is missing"):
            await Restic(there, state).open()


async def test_a_link_in_a_shared_directory_leads_nowhere(small_disk: Path, tmp_path: Path) -> None:
    (outside := tmp_path / "outside").mkdir()
    (small_disk / "volumes").symlink_to(outside)
    there = Destination(url=str(small_disk), password=PASSWORD).repository("data")
    with pytest.raises(FailedPrecondition, match="symbolic links"):
        await Restic(there, tmp_path / "state").create()
    assert not list(outside.iterdir())


async def test_an_old_restic_is_named_and_goes_on_with_a_repository_of_its_own(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old, new = (
        Restic(Destination(url=f"{tmp_path}/{name}", password=PASSWORD), tmp_path / "state")
        for name in ("old", "new")
    )
    create_repository(tmp_path / "old", PASSWORD)
    (tmp_path / "new").mkdir()
    await new.create()
    assert check_restic()
    monkeypatch.setenv("PATH", f"{tool('old-restic')}/usr/bin:{os.environ['PATH']}")
    with pytest.raises(FailedPrecondition, match=r"restic 0\.11\.0 on .*install 0\.14 or newer"):
        await new.open()
    await old._run("backup", "--tag=line=1,cluster=c", "/etc/passwd")  # as earlier releases did
    for second in (0, 1):
        await old.save(data, snapshot(second, line=2))
    await old.forget((await old.snapshots())[1:-1], prunes=False)
    assert [one.line for one in await old.snapshots()] == [1, 2]
