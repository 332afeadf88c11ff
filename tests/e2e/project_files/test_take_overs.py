"""A directory of a node becomes a volume in place, and is the data or visibly outdated."""

import json
import re
from pathlib import Path
from typing import Any

import pytest

from stack.engine_api.host_paths import DIRECTORY_LABEL
from stack.engine_api.volume_markers import OUTDATED_FILES, OUTDATED_NOTE
from tools.lab.cluster import MANAGER, Cluster, lean, wait_for
from tools.lab.host import ROOT
from tools.workloads.deploying_machines import Machine, manager

VOLUME = "kept_dir-data"
STEPS = ROOT / "stack/hosts/steps.sh"


def make_project(machine: Machine, rows: str | None = "1\n", **services: Any) -> Path:
    project = machine.directory / "kept"
    project.mkdir(exist_ok=True)
    if rows is not None:
        (project / "data/logs").mkdir(parents=True)
        (project / "data/rows").write_text(rows)
    services = services or {"db": {**lean(), "volumes": ["./data:/data"]}}
    (project / "compose.yaml").write_text(json.dumps({"services": services}))
    return project


def take_over_on_h2(cluster: Cluster, directory: Path) -> None:
    wait_for("the report that earlier volumes are gone", lambda: VOLUME not in contents(cluster))
    wanted = {"Stack": "kept", "Path": "data", "NodeID": cluster.node(2)["ID"]}
    route = f"/stackyard/volumes/{VOLUME}/take-over"
    cluster.api("POST", route, {**wanted, "Directory": str(directory)})


def deploy_by_name(cluster: Cluster, target: str, **policy: int) -> None:
    services = {"db": {**lean(), "volumes": [f"dir-data:{target}"]}}
    file = cluster.compose_file(
        {"services": services, "volumes": {"dir-data": {"x-stack": policy}}}
    )
    cluster.stack("deploy", "-c", file, "--stable", "0", "--resolve-image", "never", "kept")


def run(cluster: Cluster, script: str, service: str = "kept_db") -> str:
    [container] = cluster.wait_running(service, 1)
    return cluster.enter(container, "/bin/sh", "-ec", script).stdout


def record(cluster: Cluster, path: str = "data") -> dict[str, Any]:
    records = cluster.api("GET", "/stackyard/volumes")["ProjectPaths"]["kept"]
    return next(one for one in records if one["Path"] == path)


def contents(cluster: Cluster) -> dict[str, str]:
    listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
    return {one["Name"]: one.get("Content", "") for one in listed}


def wait_for_refusal(cluster: Cluster, text: str) -> None:
    wait_for(text, lambda: any(text in task.error for task in cluster.tasks("kept_db")))
    assert not cluster.containers("kept_db")


def files(directory: Path) -> dict[str, str]:
    found = (one for one in directory.rglob("*") if one.is_file())
    return {str(one.relative_to(directory)): one.read_text() for one in found}


def outdated_files(directory: Path) -> dict[str, str]:
    assert {one.name for one in directory.iterdir()} == {OUTDATED_FILES, OUTDATED_NOTE}
    return files(directory / OUTDATED_FILES)


def test_a_directory_is_a_volume_like_any_other_and_is_marked_when_its_data_leaves(
    cluster: Cluster, tmp_path: Path
) -> None:
    data = {"type": "bind", "source": "./data", "target": "/data", "x-stack": {"backups": 1}}
    db, log = {**lean(), "volumes": [data]}, {**lean(), "volumes": ["./data/logs:/logs"]}
    with manager(cluster) as machine:
        project = make_project(machine, db=db, log=log)
        machine.deploy(project)
        run(cluster, "echo 2 >> /data/rows")
        run(cluster, "echo up > /logs/log", "kept_log")
        before = {"rows": "1\n2\n", "logs/log": "up\n"}
        assert files(project / "data") == before
        labels = cluster.lab.engine(MANAGER, "GET", f"/volumes/{VOLUME}")["Labels"]
        assert labels[DIRECTORY_LABEL] == record(cluster)["Directory"] == str(project / "data")
        assert f"./data in {project}/data" in cluster.stack("volume", "ls").stdout

        cluster.stack("backup", "run", VOLUME)
        cluster.stack("backup", "verify", VOLUME)
        cluster.stack("volume", "save", VOLUME, "-o", str(tmp_path / "data.tar"))
        assert "LeftAt" not in record(cluster)

        run(cluster, "echo wrong > /data/rows; touch /data/late")
        planned = cluster.stack("backup", "restore", "--dry-run", "--stack", "kept")
        assert f"{project}/data on h1" in planned.stdout + planned.stderr
        cluster.stack("backup", "restore", "--yes", "--stack", "kept")
        run(cluster, "echo again >> /logs/log", "kept_log")
        before["logs/log"] += "again\n"
        assert files(project / "data") == before

        moved = cluster.stack("volume", "move", VOLUME, "h2").stdout
        assert f"{project}/data on h1" in moved
        assert run(cluster, "echo 3 >> /data/rows; cat /data/rows") == "1\n2\n3\n"
        assert DIRECTORY_LABEL not in cluster.lab.engine(2, "GET", f"/volumes/{VOLUME}")["Labels"]
        assert record(cluster)["LeftAt"]
        assert run(cluster, "cat /logs/log", "kept_log") == before["logs/log"]
        with cluster.unchanged("kept_db"):
            machine.deploy(project)
        assert "would delete" in machine.deploy(project, "--overwrite", "./data", is_refused=True)
        cluster.stack("volume", "move", VOLUME, "h1")
        assert run(cluster, "echo 4 >> /data/rows; cat /data/rows") == "1\n2\n3\n4\n"
        assert outdated_files(project / "data") == before
        machine.remove(project, "kept")
        cluster.stack("backup", "rm", "--yes", VOLUME)


def test_bind_mounts_are_converted_with_the_last_writes_of_their_task(cluster: Cluster) -> None:
    script = "trap 'sleep 1; echo last | tee -a /data/rows /app.db; exit' TERM;"
    script += "cat /data/rows /app.db > /tmp/first; sleep 9999 & wait"
    paths = {"data": "/data", "app.db": "/app.db", "app.conf": "/app.conf"}
    plain = {"type": "bind", "x-stack": {"host_path": True}}
    bound = [{**plain, "source": f"./{path}", "target": at} for path, at in paths.items()]
    db = {**lean(update_config={"order": "start-first"}), "command": ["sh", "-c", script]}
    with manager(cluster) as machine:
        project = make_project(machine, db={**db, "volumes": bound})
        (project / "app.db").write_text("a\n")
        (project / "app.conf").write_text("port 80\n")
        assert not machine.run(project, "sh", "-ec", "git init -q; git add app.conf").returncode
        machine.deploy(project)
        node_id = cluster.node(MANAGER)["ID"]
        for path in paths:
            kind = "dir" if path == "data" else "file"
            wanted = {"Stack": "kept", "Path": path, "NodeID": node_id, "IsFile": kind == "file"}
            wanted["Directory"] = str(project / path)
            with cluster.unchanged("kept_db"):
                cluster.api("POST", f"/stackyard/volumes/kept_{kind}-{path}/take-over", wanted)
        refused = cluster.stack("volume", "move", VOLUME, "h2", code=1).stderr
        assert "bind mount" in refused

        make_project(
            machine, None, db={**db, "volumes": [f"./{p}:{at}" for p, at in paths.items()]}
        )
        machine.deploy(project)
        assert run(cluster, "cat /tmp/first") == "1\nlast\na\nlast\n"
        wait_for("the copy to be final", lambda: "LeftAt" in record(cluster, "app.db"))
        wait_for("the unchanged file", lambda: contents(cluster)["kept_file-app.conf"] == "given")
        assert contents(cluster)["kept_file-app.db"] == "written"
        cluster.stack("volume", "move", VOLUME, "h2")
        assert cluster.wait_running("kept_db", 1)[0].host == 2
        assert run(cluster, "cat /app.conf /app.db") == "port 80\na\nlast\nlast\n"
        machine.remove(project, "kept")


@pytest.mark.variant(
    of="test_a_directory_is_a_volume_like_any_other_and_is_marked_when_its_data_leaves"
)
def test_a_directory_on_a_disk_of_its_own_is_waited_for_after_a_reboot(
    cluster: Cluster, tmp_path: Path
) -> None:
    lab, data = cluster.lab, tmp_path / "kept/data"
    data.mkdir(parents=True)

    def on_engine(host: int) -> list[str]:
        return [one["Name"] for one in lab.engine(host, "GET", "/volumes")["Volumes"]]

    def nodes_with_volume() -> list[str]:
        listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
        return [one["Node"] for one in listed if one["Name"] == VOLUME]

    mount = ("sh", "-ec", f"mount -t tmpfs tmpfs {data}; echo 1 > {data}/rows")
    lab.enter(2, *mount)
    take_over_on_h2(cluster, data)
    deploy_by_name(cluster, "/etc")  # the engine copies the image's files into an empty volume
    assert run(cluster, "cat /etc/rows") == "1\n"

    lab.poweroff(2)
    lab.poweron(2)
    wait_for_refusal(cluster, "which was replaced by an empty one")
    assert not any(data.iterdir())
    lab.enter(2, *mount)
    assert run(cluster, "echo 2 >> /etc/rows; cat /etc/rows") == "1\n2\n"
    cluster.stack("volume", "save", VOLUME, "-o", str(tmp_path / "data.tar"))
    run(cluster, "echo wrong > /etc/rows")
    cluster.stack("volume", "load", VOLUME, "-i", str(tmp_path / "data.tar"))
    assert lab.enter(2, "cat", f"{data}/rows").stdout == "1\n2\n"
    cluster.stack("volume", "rm", *(name for name in contents(cluster) if "-aside-" in name))
    cluster.stack("volume", "move", VOLUME, "h3")
    assert run(cluster, "cat /etc/rows") == "1\n2\n"
    run(cluster, "echo 3 >> /etc/rows")

    refused = cluster.stack("volume", "use", VOLUME, "h2", code=1).stderr
    [advice] = re.findall("`stack (backup restore --undo .*?)`", refused)
    cluster.stack(*advice.split(), "--yes")
    assert run(cluster, "cat /etc/rows") == lab.enter(2, "cat", f"{data}/rows").stdout == "1\n2\n"
    wait_for("h3 to report its data as set aside", lambda: nodes_with_volume() == ["h2"])
    cluster.stack("volume", "move", VOLUME, "h3")
    [old_copy] = on_engine(2)
    assert old_copy.startswith(f"{VOLUME}-aside-")
    uninstalling = f"{STEPS.read_text()}\ndocker container prune -f >&2; remove_volumes {old_copy}"
    assert lab.enter(2, "sh", "-ec", uninstalling).stdout == f"{data}/{OUTDATED_FILES}\n"
    assert not lab.engine(2, "GET", "/volumes")["Volumes"]
    assert lab.enter(2, "cat", f"{data}/{OUTDATED_FILES}/rows").stdout == "1\n2\n"
    lab.enter(2, "umount", str(data))
