"""What each release has stored opens with today's code; see `tests/recordings/README.md`."""

import functools
import hashlib
import json
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.agent import local_state
from cluster.api.convert.cluster import swarm_json
from cluster.api.convert.networks import network_json
from cluster.api.convert.nodes import node_json
from cluster.api.convert.objects import rfc3339
from cluster.api.convert.services import service_json
from cluster.api.convert.stacks import revision_json
from cluster.api.local_node import RestoreRequest
from cluster.ca.credentials_file import CredentialsFile
from cluster.ca.file_key import FileKey
from cluster.ca.node_lock import NodeLock
from cluster.daemon.membership.addresses import NodeAddresses
from cluster.daemon.membership.cluster_init import restore_cluster
from cluster.daemon.membership.state_dir import StateDir
from cluster.daemon.process import new_id
from cluster.engine.api_version import ApiVersion
from cluster.executor.host_names.name_records import DataDirectory, Replica, choose_name
from cluster.features.registry.cleanup import records as brought
from cluster.features.registry.storage.image_store import ImageStore
from cluster.model.tasks.task import Naming
from cluster.network import stored_state
from cluster.replication.storage import RaftStorage
from cluster.store.codec import decode_entry, decode_snapshot, encode_snapshot
from cluster.store.state import ClusterState
from stack.engine_api import project_files
from tests.support.manual_clock import ManualClock
from tests.support.recordings import (
    MANAGER,
    RECORDINGS,
    RELEASES,
    SAMPLES,
    WORKER,
    differences,
    log_of,
    recorded_backup,
    recorded_json,
    recorded_log,
    recorded_state,
    recorded_text,
    releases_with,
    state_after,
    unpack,
    unread_members,
)

each_release = pytest.mark.parametrize("release", RELEASES)
each_host = pytest.mark.parametrize("host", [MANAGER, WORKER])


@pytest.fixture(scope="module")
def node_files(tmp_path_factory: pytest.TempPathFactory):
    """Return a function that unpacks a node's `stackd/` and `netd/` without the large log."""

    @functools.cache
    def unpacked(release: str, host: str) -> Path:
        target = tmp_path_factory.mktemp(f"{release}-{host}")
        return unpack(release, f"state-{host}.tar.xz", target, "--exclude=stackd/raft")

    return unpacked


def shown_objects(state: ClusterState) -> dict:
    """Return the objects as the API shows them, in the shape of `objects.json`."""

    def shown_files(files) -> dict:
        specs = {file.id: {"Labels": {}} | msgspec.to_builtins(file.spec) for file in files}
        return {spec["Name"]: {"ID": file_id, "Spec": spec} for file_id, spec in specs.items()}

    shown = {
        "services": {one.spec.name: service_json(one, state) for one in state.services},
        "secrets": shown_files(state.secrets),
        "configs": shown_files(state.configs),
        "networks": {one.spec.name: network_json(one, ApiVersion(1, 50)) for one in state.networks},
        "nodes": {one.hostname: node_json(one, is_leader=True) for one in state.nodes},
        "swarm": swarm_json(state.cluster, ("", "")),
    }
    for kind in ("services", "secrets", "configs"):
        for item in shown[kind].values():
            item.setdefault("PreviousSpec", None)
    return json.loads(msgspec.json.encode(shown))


def test_each_recording_is_listed() -> None:
    assert {path.name for path in RECORDINGS.glob("[0-9]*")} == set(RELEASES)


@each_release
@pytest.mark.parametrize("read", [recorded_state, recorded_backup], ids=["log", "backup"])
def test_the_state_holds_what_the_api_showed(release: str, read) -> None:
    state = read(release)
    assert not list(differences(recorded_json(release, "objects.json"), shown_objects(state)))

    history = {one["Number"]: one for one in recorded_json(release, "history.json")}
    revisions = {one.number: revision_json(state, one) for one in state.revisions_of("shop")}
    assert not list(differences(history, revisions))

    tokens = recorded_json(release, "tokens.json")
    assert {(one.id, one.name, one.stacks) for one in state.tokens} == {
        (one["ID"], one["Name"], tuple(one["Stacks"])) for one in tokens
    }


@each_release
def test_the_log_holds_the_audit_log(release: str) -> None:
    stored = {one.id: rfc3339(one.meta.created_at) for one in recorded_state(release).audit}
    assert stored == {one["ID"]: one["At"] for one in recorded_json(release, "audit.json")}


@each_release
def test_each_member_in_the_log_and_its_snapshot_is_read(release: str) -> None:
    log = recorded_log(release)
    objects = msgspec.msgpack.decode(log.snapshot[1:])["objects"]
    unread = unread_members(objects, list(decode_snapshot(log.snapshot).everything()))
    for entry in log.entries:
        unread |= unread_members(msgspec.msgpack.decode(entry[1:])["changes"], decode_entry(entry))
    assert not unread


def test_the_recordings_have_each_format_of_the_log() -> None:
    assert [recorded_log(release).entries[-1][0] for release in RELEASES] == [1, 1, 2, 3, 4, 4, 4]


@each_release
def test_a_backup_is_restored(release: str) -> None:
    backup = recorded_backup(release)
    addresses = NodeAddresses("10.88.0.3:2377", "10.88.0.3", "10.88.0.3:2377")
    clock = ManualClock(max(entry.meta.created_at for entry in backup.audit))
    request = RestoreRequest(passphrase="")
    membership, _, restored = restore_cluster(backup, request, addresses, clock, new_id)

    objects = recorded_json(release, "objects.json")
    assert membership.cluster_id == objects["swarm"]["ID"]
    del objects["swarm"]["JoinTokens"]  # a restore replaces them, and the manager
    del objects["nodes"][MANAGER]
    stored = decode_snapshot(encode_snapshot(restored))
    assert not list(differences(objects, shown_objects(stored)))
    assert [one.spec.data for one in stored.secrets] == [one.spec.data for one in backup.secrets]


@each_release
@each_host
def test_a_node_knows_its_cluster_and_its_tasks(release: str, host: str, node_files) -> None:
    directory = StateDir(node_files(release, host) / "stackd")
    objects = recorded_json(release, "objects.json")
    membership = directory.load()
    assert membership.cluster_id == objects["swarm"]["ID"]
    assert membership.node_id == objects["nodes"][host]["ID"]
    assert membership.role == objects["nodes"][host]["Spec"]["Role"]
    stored = json.loads((directory.root / "membership.json").read_text())
    assert not unread_members(stored, membership)

    key = FileKey(directory.tasks / "key", NodeLock(directory.root))
    saved = local_state.LocalState(directory.tasks, key).load()
    assert {task.node_id for task in saved.tasks} == {membership.node_id}
    services = {one["ID"] for one in objects["services"].values()}
    assert {task.service_id for task in saved.tasks} <= services
    stored = json.loads(key.unseal((directory.tasks / local_state.FILE_NAME).read_bytes()))
    assert not unread_members(stored, saved)


@each_release
@each_host
def test_a_node_knows_its_networks(release: str, host: str, node_files) -> None:
    directory = node_files(release, host) / "netd"
    state = stored_state.load(directory)
    networks = recorded_json(release, "objects.json")["networks"]
    assert not state.is_partial
    assert state.network(networks["shop_default"]["Id"])
    assert not unread_members(json.loads((directory / stored_state.FILE).read_text()), state)


@pytest.mark.parametrize("release", releases_with("images.json"))
async def test_a_pushed_image_is_whole(release: str, node_files) -> None:
    directory = StateDir(node_files(release, MANAGER) / "stackd").images
    store = ImageStore(directory, ManualClock())
    [recorded] = recorded_json(release, "images.json")
    [image] = store.named(recorded["Name"])
    assert image.digest == recorded["Digest"]
    assert image.author == recorded["Author"]
    assert rfc3339(image.pushed_at) == recorded["PushedAt"]
    assert not unread_members(json.loads((directory / "images.json").read_text()), store.images)

    blobs = await store.blobs_of(image.digest)
    assert not blobs.missing
    assert sum(blobs.found.values()) == image.size_bytes == recorded["Size"]
    for digest, size_bytes in blobs.found.items():
        data, _ = await store.read(digest, 0, size_bytes)
        assert f"sha256:{hashlib.sha256(data).hexdigest()}" == digest


def test_a_node_knows_which_images_the_cluster_has_brought(node_files) -> None:
    directory = StateDir(node_files("0.7.0", MANAGER) / "stackd").tasks
    stored = json.loads((directory / brought.FILE_NAME).read_text())
    images = brought.BroughtRecords(directory).images
    assert images
    assert msgspec.json.decode(msgspec.json.encode(images)) == stored["images"]


@pytest.mark.parametrize("release", releases_with("whole-h2.tar.xz"))
def test_a_replica_takes_the_host_name_that_is_recorded_with_its_data(
    release: str, tmp_path: Path
) -> None:
    data = unpack(release, "whole-h2.tar.xz", tmp_path) / "whole_rows/_data"
    state = recorded_state(release)
    task = state.tasks_of_service(state.service_by_name("whole_db").id)[0]
    replica = Replica(replace(task, naming=Naming(last_name="other")), WORKER)
    name = choose_name(replica, [DataDirectory(data, "whole_rows", "/d")])
    assert name == (data / "names").read_text().split()[0]


@pytest.mark.parametrize("release", RELEASES[RELEASES.index("0.4.0") :])
def test_project_files_of_format_1_are_read(release: str) -> None:
    secrets = {one.spec.name: one.spec.data for one in recorded_state(release).secrets}
    entries = project_files.unpack(secrets["files_fill-seed-869c2d47"])
    files = [(one.top, one.path, one.content) for one in entries if one.kind == "file"]
    assert files == [("seed", "a", b"first a\n")]


def test_a_locked_manager_opens_with_its_key_and_has_project_files_of_format_2(
    tmp_path: Path,
) -> None:
    directory = StateDir(unpack(SAMPLES, "locked-state.tar.xz", tmp_path) / "stackd")
    lock = NodeLock(directory.root)
    assert lock.is_locked
    lock.unlock(recorded_text(SAMPLES, "unlock-key.txt"))
    assert "PRIVATE KEY" in CredentialsFile(directory.certificates, lock).load().key_pem
    key = FileKey(directory.tasks / "key", lock)
    assert local_state.LocalState(directory.tasks, key).load().tasks

    [secret] = state_after(log_of(RaftStorage(directory.raft, lock=lock))).secrets
    assert secret.spec.data.startswith(b"stackyard files 2")
    [file] = [one for one in project_files.unpack(secret.spec.data) if one.kind == "file"]
    assert (file.path, file.content, file.mode, file.owner) == (
        "key",
        b"private\n",
        0o640,
        (70, 70),
    )
