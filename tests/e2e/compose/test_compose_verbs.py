"""The everyday commands of Docker Compose work with `stack` in its place, on three hosts."""

import json
import signal
import subprocess
from pathlib import Path
from typing import Any

from tests.support.terminal_session import TerminalSession
from tools.lab.cluster import COMMAND_LIMIT_S, MANAGER, Cluster, lean, wait_for
from tools.lab.host import ROOT, environment
from tools.lab.programs import tool

STACK = str(ROOT / ".venv/bin/stack")
PROJECT = """
name: shop
services:
  web:
    image: stackyard/test:1
    command: [sh, -c, "trap 'exit 0' TERM; echo serving; sleep 9999 & wait"]
    environment: {GREETING: hello}
    volumes: ["data:/data", "./migrate:/usr/local/bin/migrate:ro"]
    depends_on: [db]
  db:
    image: stackyard/test:1
    command: [sh, -c, "trap 'exit 0' TERM; sleep 9999 & wait"]
volumes: {data: }
"""
README = (
    ("up -d", 0, None),
    ("run --rm web migrate", 0, "migrated\n"),
    ("exec -T web sh -c 'echo $GREETING; exit 7'", 7, "hello\n"),
    ("logs -f", 130, "serving"),
    ("restart web", 0, None),
    ("restart nothing", 1, ""),
    ("up -d nothing", 1, ""),
    ("stop", 0, ""),
    ("exec -T web true", 1, ""),
    ("start", 0, None),
    ("exec -T web cat /data/schema", 0, "1\n"),
    ("down", 0, None),
    ("exec -T web true", 1, ""),
    ("down", 0, ""),
    ("up", 130, "serving"),
    ("exec -T web true", 1, ""),
)
"""Commands with exit code and standard output; None for progress. 130 follows Ctrl-C."""


def test_the_commands_of_a_readme_have_the_results_of_docker_compose(
    cluster: Cluster, tmp_path: Path
) -> None:
    (tmp_path / "compose.yml").write_text(PROJECT)
    (tmp_path / "migrate").write_text("#!/bin/sh\necho 1 >/data/schema; echo migrated\n")
    (tmp_path / "migrate").chmod(0o755)
    host, compose = cluster.lab.host(MANAGER), tool("compose") / "cli-plugins/docker-compose"
    for program, socket, yes in (
        (compose, host.engine_socket, ""),
        (STACK, host.stackd_socket, "-y"),
    ):
        env = {"DOCKER_HOST": f"unix://{socket}", "DOCKER_CONFIG": cluster.docker_config}
        for words, code, output in (*README, (f"down -v {yes}", 0, None)):
            with subprocess.Popen(
                ["sh", "-c", f"exec env --default-signal=INT {program} {words}"],
                cwd=tmp_path, env={**environment(), **env}, text=True,
                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            ) as process:  # fmt: skip
                if code == 130:
                    assert any(line.endswith(f" | {output}\n") for line in process.stdout)
                    process.send_signal(signal.SIGINT)
                out, err = process.communicate(timeout=COMMAND_LIMIT_S)
            if program == compose and code == 130 and "goroutine " in err:
                # Compose itself sometimes crashes on Ctrl-C, before it has stopped the containers.
                if words == "up":
                    subprocess.run(
                        [compose, "stop"], cwd=tmp_path, env={**environment(), **env}, check=True
                    )
                continue
            assert process.returncode == code, (program, words, out, err)
            assert code == 130 or output in (None, out), (program, words, out, err)
        wait_for(
            "the volume to go",
            lambda: "'shop_data'" not in str(cluster.api("GET", "/stackyard/volumes")),
        )


def test_a_crashed_service_is_stopped_also_with_an_anonymous_volume(cluster: Cluster) -> None:
    loop = {**lean(restart_policy={"delay": "1s"}), "command": ["false"]}
    db = {**lean(restart_policy={"condition": "none"}), "command": ["false"], "volumes": ["/d"]}
    file = cluster.compose_file({"services": {"loop": loop, "db": db}})
    cluster.stack("deploy", "-d", "-c", file, "shop")

    def has_failed(name: str) -> bool:
        return any(task.state == "failed" for task in cluster.tasks(name))

    wait_for("both to fail", lambda: has_failed("shop_loop") and has_failed("shop_db"))
    cluster.stack("stop", "shop_db", "shop_loop")


def test_down_asks_before_it_removes_volumes_and_keeps_other_data(
    cluster: Cluster, tmp_path: Path
) -> None:
    mounts = ["data:/a", "kept:/b", "slot:/c", "./files:/d", "/unnamed"]
    volumes: dict[str, Any] = {"data": {}, "kept": {}, "slot": {"name": "shop_s{{.Task.Slot}}"}}
    content = {
        "name": "shop",
        "services": {"db": {**lean(), "volumes": mounts}},
        "volumes": volumes,
    }
    file = tmp_path / "compose.yml"
    file.write_text(json.dumps(content))
    cluster.stack("-f", str(file), "up", "-d", "--stable", "0", "db")

    def names() -> set[str]:
        return {one["Name"] for one in cluster.api("GET", "/stackyard/volumes")["Volumes"]}

    kept = {"shop_kept", "shop_dir-files"}
    wait_for("the volumes", lambda: {"shop_data", "shop_s1", *kept} <= names())
    volumes["kept"] = {"external": True, "name": "shop_kept"}
    file.write_text(json.dumps(content))
    down = ("-f", str(file), "down", "-v")
    assert "shop_data on h" in cluster.stack(*down, code=2).stderr
    command = (STACK, "-H", f"unix://{cluster.lab.host(MANAGER).stackd_socket}", *down)
    for answer, code in (("n", 1), ("y", 0)):
        assert cluster.service_names() == {"shop_db"}
        with TerminalSession(command, env=environment()) as session:
            session.wait_for("all data of shop_data on h", limit_s=120)
            session.type(f"{answer}\n")
            assert session.exit_code(limit_s=120) == code
    wait_for("the declared volumes to go", lambda: not names() & {"shop_data", "shop_s1"})
    assert kept <= names()
