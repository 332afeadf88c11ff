"""A volume takes over a directory of its node; files and connections are real, engines are not."""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from cluster.engine import volume_directory
from cluster.errors import AlreadyExists, ClusterError, FailedPrecondition
from cluster.features.volumes.convert import paths_json
from cluster.features.volumes.leader import transfers
from cluster.features.volumes.node.directories import Directories
from cluster.features.volumes.path_table import table_of
from cluster.features.volumes.steps import TAKES_OVER
from cluster.features.volumes.take_overs import TakeOver
from cluster.locality.homes import homes_of, left_volumes
from cluster.model.volumes.volume import DUMP_FILE, PathHome
from stack.engine_api.host_paths import DIRECTORY_LABEL
from stack.engine_api.path_records import PathRecord
from stack.engine_api.volume_markers import PENDING_DUMP
from tests.compat.memory_node import MANAGER_ID
from tests.support.root_mark import needs_root
from tests.unit.cluster.api.api_client import Client
from tests.unit.cluster.features.volumes.token_requests import with_token
from tests.unit.cluster.features.volumes.transfer_lab import Lab, running


def describe(lab: Lab, name: str, *features: str) -> None:
    node = lab.node(name)
    lab.store.put(replace(node, description=replace(node.description, features=features)))


@pytest.fixture
async def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Lab]:
    """The volume ``data`` has a file on node a."""
    monkeypatch.setattr(transfers, "REPORTING_S", 0)  # these nodes send no reports
    lab = Lab(tmp_path)
    for node in (lab.a, lab.b):
        directories = Directories(node.steps, node.engine, tmp_path / "state")  # type: ignore[arg-type]
        node.steps.handle(directories.looking, *directories.taking)
        describe(lab, node.id, TAKES_OVER)
    async with running(lab):
        yield lab


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    made = tmp_path / "project/data"
    made.mkdir(parents=True)
    (made / "rows").write_text("1\n")
    return made


def wanted(directory: Path | str, volume: str = "new", node: str = "a", **more: Any) -> TakeOver:
    members = {"stack": "shop", "path": "data", "directory": str(directory), **more}
    return TakeOver(volume=volume, node_id=node, **members)  # type: ignore[arg-type]


async def take(lab: Lab, *arguments: Any, **more: Any) -> Any:
    return await lab.control.take_overs.carry_out(wanted(*arguments, **more))


def names(directory: Path) -> set[str]:
    return {one.name for one in directory.iterdir()}


async def test_a_new_volume_is_the_directory_and_a_repeat_changes_nothing(
    lab: Lab, directory: Path
) -> None:
    bound = PathRecord(path="data", kind="bind", directory=str(directory), mounts=("db:/data",))
    home = PathHome(stack="shop", service="db", path=str(directory), node_id="a", node_name="a")
    cluster = lab.store.view().cluster
    lab.store.put(replace(cluster, project_paths={"shop": (bound,)}, path_homes=(home,)))
    assert await lab.control.take_overs.try_out(wanted(directory)) == []
    assert names(lab.a.engine.root) == {"data"}

    assert await take(lab, directory) == []
    assert lab.a.data("new").samefile(directory)
    assert lab.a.engine.labels["new"][DIRECTORY_LABEL] == str(directory)
    assert homes_of(lab.store.view())["new"].node_id == "a"
    taken = replace(bound, kind="volume", volume="new", node_id="a")
    assert table_of(lab.store.view()) == {"shop": (taken,)}
    assert not list(paths_json(lab.store.view()))

    lab.a.engine.run("user", volume="new")
    revision = lab.store.view().revision
    assert await take(lab, directory) == []
    assert lab.store.view().revision == revision


async def test_data_on_the_same_node_is_refused_or_set_aside_with_its_dump(
    lab: Lab, directory: Path
) -> None:
    for attempt in (lab.control.take_overs.try_out, lab.control.take_overs.carry_out):
        with pytest.raises(AlreadyExists, match=r"--use-directory \./data.*--use-volume \./data"):
            await attempt(wanted(directory, "data"))
    assert names(lab.a.data()) == {"file"}
    lab.a.data().with_name(PENDING_DUMP).mkdir()
    (lab.a.data().with_name(PENDING_DUMP) / DUMP_FILE).touch()
    [aside] = await take(lab, directory, "data", replace=True)
    assert aside.node_name == "a"
    assert lab.a.files(aside.name) == {"_data", "_data/file", PENDING_DUMP, f"{PENDING_DUMP}/dump"}
    assert lab.a.data().samefile(directory)
    assert not lab.a.data().with_name(PENDING_DUMP).exists()


@pytest.mark.parametrize("state", ["ready", "down"])
async def test_data_on_another_node_is_refused_or_left_to_be_set_aside(
    lab: Lab, directory: Path, state: str
) -> None:
    lab.a.mark(state)
    with pytest.raises(AlreadyExists, match="volume data on a have data"):
        await take(lab, directory, "data", "b")
    [aside] = await take(lab, directory, "data", "b", replace=True)
    [(left, node)] = left_volumes(lab.store.view())
    assert (node.id, left.name, left.aside) == ("a", "data", aside.name)
    assert (lab.home.node_id, lab.home.former_nodes) == ("b", ())


async def test_an_empty_volume_makes_way_unless_a_task_writes_before_it_has_stopped(
    lab: Lab, directory: Path
) -> None:
    (lab.a.data() / "file").unlink()
    lab.a.before = lambda _: lab.home.hold and (lab.a.data() / "late").touch()
    with pytest.raises(AlreadyExists):
        await take(lab, directory, "data")
    assert lab.home.hold is None
    lab.a.before = lambda _: None
    (lab.a.data() / "late").unlink()
    assert await take(lab, directory, "data") == []
    assert lab.a.data().samefile(directory)


async def test_a_take_over_whose_node_died_is_finished_by_repeating_it(
    lab: Lab, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def die(_: Path) -> None:
        raise OSError(5, "Input/output error")

    with monkeypatch.context() as patch:
        patch.setattr(volume_directory, "note_directory", die)
        with pytest.raises(ClusterError):
            await take(lab, directory, "data", "b", replace=True)
    assert (lab.home.node_id, lab.home.hold) == ("a", None)
    [aside] = await take(lab, directory, "data", "b", replace=True)
    assert (aside.node_name, lab.home.node_id) == ("a", "b")
    assert names(directory) == {"rows"}


@needs_root
async def test_a_moved_directory_is_taken_over_at_its_new_place(lab: Lab, directory: Path) -> None:
    await take(lab, directory)
    copied = shutil.copytree(directory, directory.with_name("copied"))
    with pytest.raises(AlreadyExists):
        await take(lab, copied)
    moved = directory.rename(directory.with_name("moved"))
    assert (await lab.control.sizes())["a"]["new"] == 0
    assert await take(lab, moved) == []
    assert lab.a.data("new").samefile(moved)


async def test_no_task_and_no_backup_takes_a_missing_or_new_empty_directory_for_the_data(
    lab: Lab, directory: Path
) -> None:
    await take(lab, directory)
    (directory / "rows").unlink()
    volume_directory.prepare_for_task(lab.a.data("new"))  # its containers may empty it
    directory.rename(directory.with_name("away"))
    with pytest.raises(FailedPrecondition, match="which is missing"):
        volume_directory.prepare_for_task(lab.a.data("new"))
    directory.mkdir()
    with pytest.raises(FailedPrecondition, match="replaced by an empty one"):
        await lab.a.steps.root("new")


@needs_root
async def test_a_file_is_copied_again_for_the_first_task_and_never_afterwards(
    lab: Lab, directory: Path
) -> None:
    original, copy = directory / "rows", lab.a.data("new") / "app.db"
    os.chown(original, 77, 88)
    original.chmod(0o640)
    await take(lab, original, path="db/app.db", is_file=True)
    assert volume_directory.source_of(copy.parent) == str(original)
    for text in ("before the first task", "later"):
        original.write_text(text)
        volume_directory.prepare_for_task(copy.parent)
        assert copy.read_text() == "before the first task"
    assert (copy.stat().st_uid, copy.stat().st_gid, copy.stat().st_mode & 0o777) == (77, 88, 0o640)
    assert volume_directory.source_of(copy.parent) == ""


@needs_root
@pytest.mark.parametrize("is_file", [False, True])
async def test_loaded_data_ends_the_tie_to_a_directory_or_file(
    lab: Lab, directory: Path, *, is_file: bool
) -> None:
    archive = await lab.save()
    await take(lab, directory / "rows" if is_file else directory, is_file=is_file)
    job_id = lab.control.load("new", lab.node("a"))
    await lab.control.write(job_id, 0, archive, is_end=True)
    assert not (await lab.finished(job_id)).error
    volume_directory.prepare_for_task(lab.a.data("new"))
    assert names(lab.a.data("new")) == {"file"}
    async with asyncio.timeout(10):
        while any("received" in one for one in names(lab.a.data("new").parent)):
            await asyncio.sleep(0.01)
    assert names(directory) == {"rows"}


async def test_a_container_with_a_bind_mount_is_paused_and_waited_for_like_one_with_the_volume(
    lab: Lab, directory: Path
) -> None:
    mount = {"Type": "bind", "Source": str(directory / "sub"), "RW": True}
    reader = {"Id": "reader", "State": "running", "Mounts": [{**mount, "RW": False}]}
    lab.a.engine.users += [{"Id": "compose", "State": "running", "Mounts": [mount]}, reader]
    await take(lab, directory)
    await lab.a.steps.pauses.run_paused(["new"], 10, lambda: asyncio.sleep(0))
    assert lab.a.engine.pauses == ["compose"]


async def test_a_volume_that_cannot_be_removed_keeps_its_directory(
    lab: Lab, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(_: str) -> None:
        raise FailedPrecondition("volume is in use")

    await take(lab, directory)
    monkeypatch.setattr(lab.a.engine, "remove_volume", refuse)
    with pytest.raises(FailedPrecondition, match="in use"):
        await lab.control.remove("new", lab.node("a"))
    assert lab.a.data("new").samefile(directory)


async def test_what_is_no_directory_of_this_project_alone_is_refused(
    lab: Lab, directory: Path, tmp_path: Path
) -> None:
    await take(lab, directory, "first")
    (tmp_path / "link").symlink_to("/proc")
    for source, said in (
        ("/run", "a part of the host"),
        ("data", "not a plain absolute path"),
        (tmp_path / "link", "has files of the host"),
        (lab.a.data(), "of Docker or of stackd"),
        (tmp_path / "missing", "is missing"),
        (directory / "rows", "is no directory"),
        (directory.parent, "stack volume rm first"),
    ):
        with pytest.raises(ClusterError, match=said):
            await take(lab, source)
    assert names(lab.a.engine.root) == {"data", "first"}


async def test_a_node_without_bind_mounts_takes_nothing_over(lab: Lab, directory: Path) -> None:
    describe(lab, "a")
    with pytest.raises(FailedPrecondition, match="forbids host-binds"):
        await take(lab, directory)
    lab.store.put(replace(lab.node("a"), description=None, volumes=None))
    with pytest.raises(ClusterError, match="as it is not ready"):
        await take(lab, directory)


@pytest.mark.parametrize(
    ("allowed", "stack", "said"),
    [
        ((), "shop", "--allow host-binds"),
        (("host-binds",), "other", "use stack other"),
        (("host-binds", "workers-only"), "shop", "of the manager one"),
    ],
)
async def test_a_token_takes_over_only_what_it_could_mount(
    manager: Client, allowed: tuple[str, ...], stack: str, said: str
) -> None:
    token = await with_token(manager, *allowed)
    body = {"Stack": stack, "Path": "data", "NodeID": MANAGER_ID, "Directory": "/srv/data"}
    status, answer = await token("POST", "/stackyard/volumes/shop_dir-data/take-over?try=1", body)
    assert status == 403
    assert said in answer["message"]
