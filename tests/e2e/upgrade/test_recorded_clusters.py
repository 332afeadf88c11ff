"""Today's daemons run on what earlier releases have stored; see `tests/recordings/README.md`.

The hosts have no images, so only the service with a pushed image starts. Their clocks show the time
of the recording, as its certificates, logs and backups have expired since, or will.
"""

import hashlib
import json
import signal
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.support.recordings import (
    RECORDINGS,
    RELEASES,
    SAMPLES,
    differences,
    recorded_json,
    recorded_text,
    unpack,
)
from tools.lab.clock import clock_variables
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import ROOT, environment, in_parallel
from tools.lab.lab import Lab
from tools.lab.programs import tool

MANAGER = 1
WORKER = 2
HOSTS = (MANAGER, WORKER)
SUBNET = "10.88.0.0/24"
"""That of the recorded hosts, whose addresses are in their state."""

SMALL_FILES = {
    "news_rows": ("rows", "row\n"),
    "files_dir-seed": ("a", "first a\n"),
    "large_db.1-anon-127f70": ("b", "b\n"),
    "whole_rows": ("names", "db-1-ab2cd7\n"),
    "whole_up": ("file", "a\n"),
}
"""By volume, the file in its backup, and the content."""

FIRST_WITH_BACKUPS = pytest.param(
    "0.3.0",
    marks=pytest.mark.variant(of="test_a_recorded_cluster_runs_and_all_its_data_comes_back"),
)
"""The first release with backups of volumes. Unit tests read the recordings of all releases."""


class Recording:
    """The two hosts of a release's recording."""

    def __init__(self, release: str, cluster: Cluster) -> None:
        self.release = release
        self.cluster = cluster
        self.lab = cluster.lab
        self.directory = RECORDINGS / release

    def has(self, name: str) -> bool:
        return (self.directory / name).exists()

    def json(self, name: str) -> Any:
        return recorded_json(self.release, name)

    def start(self, host: int) -> None:
        lab = self.lab
        unpack(self.release, f"state-h{host}.tar.xz", lab.host(host).directory, "stackd")
        engine_directory = lab.path_in(host, lab.engine(host, "GET", "/info")["DockerRootDir"])
        for name in (f"copies-h{host}.tar.xz", f"logs-h{host}.tar.xz"):
            if self.has(name):
                unpack(self.release, name, engine_directory)
        recorded_at = datetime.fromisoformat(self.json("audit.json")[0]["At"])
        lab.give_clock(host)
        lab.set_clock(host, recorded_at.timestamp() + 60 - time.time())  # noqa: TID251
        lab.start_stackd(host)

    def file_in(self, volume: str, name: str) -> bytes:
        found = self.lab.engine(WORKER, "GET", f"/volumes/{volume}")
        return self.lab.path_in(WORKER, f"{found['Mountpoint']}/{name}").read_bytes()


@pytest.fixture(params=[FIRST_WITH_BACKUPS, RELEASES[-1]])
def recording(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Recording]:
    with Lab("recorded", subnet=SUBNET) as lab:
        lab.down()  # what a run that was killed has left
        lab.up(len(HOSTS), images=())
        made = Recording(request.param, Cluster(lab, tmp_path, HOSTS))
        in_parallel(lambda host: made.start(host.index), [lab.host(host) for host in HOSTS])
        wait_for("the manager to lead", lambda: made.cluster.api("GET", "/swarm"))
        yield made


def test_a_recorded_cluster_runs_and_all_its_data_comes_back(
    recording: Recording, tmp_path: Path
) -> None:
    cluster = recording.cluster
    assert not list(differences(recording.json("objects.json"), shown_objects(cluster)))
    check_lists(recording)
    if recording.has("images.json"):
        cluster.wait_running("pushed", 1)
    check_tokens(recording)
    if recording.has("logs-h1.tar.xz"):
        wait_for("the kept log", lambda: "started a" in cluster.stack("logs", "large_db").stdout)
    if recording.has("volume.tar"):
        archive = str(recording.directory / "volume.tar")
        cluster.stack("volume", "load", "loaded", "-i", archive, "--node", "h2")
        assert recording.file_in("loaded", "rows") == b"row\n"
        check_backups_on_nodes(recording)

    recording.lab.kill_stackd(MANAGER, signal.SIGTERM)
    cluster.asked = WORKER
    cluster.stack("cluster", "leave", "--force", "--yes")
    restore_cluster(recording, str(recording.directory / "cluster.backup"))
    if recording.has("elsewhere.tar.xz"):
        unpack(recording.release, "elsewhere.tar.xz", tmp_path)
        cluster.stack("cluster", "leave", "--force", "--yes")
        recording.lab.kill_stackd(WORKER, signal.SIGTERM)
        path = f"{environment()['PATH']}:{tool('restic')}/usr/bin"
        recording.lab.start_stackd(WORKER, variables={"PATH": path})
        said = restore_cluster(recording, "--from", str(tmp_path / "away"), "--all-lost")
        assert "news_rows: back as of" in said
        assert recording.file_in("news_rows", "rows") == b"row\n"
        assert not list(differences(recording.json("images.json"), cluster.rows("image", "ls")))


def test_a_recorded_plan_is_applied(tmp_path: Path) -> None:
    samples = RECORDINGS / SAMPLES
    with Lab("recorded", subnet=SUBNET) as lab:
        lab.down()  # what a run that was killed has left
        lab.up(1, stackd=True)
        cluster = Cluster(lab, tmp_path, [MANAGER])
        cluster.lab.init_cluster(MANAGER)
        files = ("-c", str(samples / "planned.yaml"), "--plan", str(samples / "plan-1.json"))
        cluster.stack("deploy", *files, "--resolve-image", "never", "--stable", "0", "planned")
        cluster.wait_running("planned_web", 1)


def shown_objects(cluster: Cluster) -> dict[str, Any]:
    """Return what the API shows, in the shape of `objects.json`."""
    shown = {
        kind: {
            one["Spec"]["Name"]: {"PreviousSpec": None} | one
            for one in cluster.api("GET", f"/{kind}")
        }
        for kind in ("services", "secrets", "configs")
    }
    shown["networks"] = {one["Name"]: one for one in cluster.api("GET", "/networks")}
    shown["nodes"] = {one["Description"]["Hostname"]: one for one in cluster.api("GET", "/nodes")}
    shown["swarm"] = cluster.api("GET", "/swarm")
    return shown


def check_lists(recording: Recording) -> None:
    def check(name: str, key: str, *command: str, changing: tuple[str, ...] = ()) -> None:
        if recording.has(name):
            recorded = {
                row[key]: {member: row[member] for member in row if member not in changing}
                for row in recording.json(name)
            }
            shown = {row[key]: row for row in recording.cluster.rows(*command)}
            assert not list(differences(recorded, shown, name))

    check("history.json", "Number", "history", "shop")
    check("tokens.json", "ID", "token", "ls")
    check("audit.json", "ID", "audit", "--limit", "0")
    check("images.json", "Name", "image", "ls")
    check("alerts.json", "Name", "alert", "ls", changing=("Error", "Firing"))


def check_tokens(recording: Recording) -> None:
    """Each token lists what it may see, from the other host and without any saved cluster."""
    lab = recording.lab
    clock = [f"{name}={value}" for name, value in clock_variables(lab.host(WORKER)).items()]
    for name, sees_shop in (("remote-token.txt", False), ("team-token.txt", True)):
        if recording.has(name):
            token = recorded_text(recording.release, name)
            home = recording.cluster.docker_config
            stack = (
                "env",
                *clock,
                f"HOME={home}",
                f"STACK_TOKEN={token}",
                f"{ROOT}/.venv/bin/stack",
            )
            listed = lab.enter(WORKER, *stack, "ls", "--format", "json").stdout
            stacks = {row["Name"] for row in json.loads(listed)}
            assert "files" in stacks
            assert ("shop" in stacks) == sees_shop


def check_backups_on_nodes(recording: Recording) -> None:
    """Restore each volume's newest backup into a new volume, to which no service writes."""
    cluster = recording.cluster
    volumes = {"news_rows"}
    if recording.has("backups.json"):
        on_nodes = [row for row in recording.json("backups.json") if row["ID"]]
        volumes = {row["Volume"] for row in on_nodes}
        recorded = {(row["Volume"], row["ID"], row["TakenAt"]) for row in on_nodes}
        rows = cluster.rows("backup", "ls")
        assert {(row["Volume"], row["ID"], row["TakenAt"]) for row in rows} >= recorded
    for volume in sorted(volumes):
        copy = f"copy-of-{volume}"
        cluster.stack("backup", "restore", volume, "--to-volume", copy, "--node", "h2")
        if volume == "large_rows":
            digest = hashlib.sha256(recording.file_in(copy, "big")).hexdigest()
            assert digest == recorded_text(recording.release, "large.sha256").split()[0]
        else:
            name, content = SMALL_FILES[volume]
            assert recording.file_in(copy, name).decode() == content


def restore_cluster(recording: Recording, *source: str) -> str:
    """Make the worker's host the manager of a restored cluster, and compare its objects."""
    cluster = recording.cluster
    done = cluster.stack(
        *("backup", "cluster", "restore", *source, "--advertise-addr", cluster.address(WORKER)),
        *("--passphrase-file", str(recording.directory / "pass.txt")),
    )
    recorded = recording.json("objects.json")
    del recorded["nodes"]  # a restore replaces these two
    del recorded["swarm"]["JoinTokens"]
    if "--from" in source:
        del recorded["services"]["shop_worker"]  # it was scaled after the last off-site backup
    assert not list(differences(recorded, shown_objects(cluster)))
    return done.stdout + done.stderr
