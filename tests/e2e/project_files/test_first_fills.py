"""Large paths of a project reach their volumes from a machine that is no node, whole and once."""

import hashlib
import json
import os
import re
import sys

from tools.lab.cluster import Cluster, lean
from tools.workloads.deploying_machines import laptop

AS_A_USER = ("setpriv", "--bounding-set=-dac_override,-dac_read_search")
KILLED = """
import os, sys
from stack.cli.main import run
from stack.engine.client import EngineClient
send = EngineClient.send_volume_data
def dying(client, job, offset, data, **more):
    send(client, job, offset, data, **more)
    if offset > 3 << 20:
        os._exit(9)
EngineClient.send_volume_data = dying
run(sys.argv[1:])
"""


def test_a_database_and_a_large_file_arrive_after_a_killed_deployment(cluster: Cluster) -> None:
    app = {**lean(), "user": "1000", "volumes": ["./data:/data", "./app.db:/app.db"]}
    reader = {**lean(), "volumes": ["./data:/data:ro"]}
    reader["deploy"] = {"placement": {"constraints": ["node.hostname == h3"]}}
    options = ("deploy", "--stable", "0", "--resolve-image", "never")
    with laptop(cluster) as machine:
        (project := machine.directory / "shop").mkdir()
        (project / "compose.yml").write_text(json.dumps({"services": {"app": app, "r": reader}}))
        (project / "app.db").write_bytes(content := os.urandom(12 << 20))
        (project / "data/db").mkdir(parents=True, mode=0o700)
        (project / "data/db/PG_VERSION").write_text("16\n")
        (project / "data/rows").write_bytes(content)
        os.chown(project / "data/db", 999, 999)

        refused = machine.run(project, *AS_A_USER, "stack", *options).stdout
        assert re.search(r"compose.yml:1: .*data/db: Permission denied.* `sudo tar -C", refused)
        assert "+ volume shop_dir-data: create" in machine.deploy(
            project, "--dry-run", is_refused=True
        )
        assert machine.objects("shop") == []

        assert machine.run(project, sys.executable, "-c", KILLED, *options).returncode == 9
        cluster.stack("unlock", "shop")
        lines = [one for one in machine.deploy(project).splitlines() if one.startswith("Copying")]
        assert lines[:5] == [
            f"Copying ./data (12.6 MB) into volume shop_dir-data on h3: {percent}%"
            for percent in (0, 25, 50, 75, 100)
        ]
        [task] = cluster.wait_running("shop_app", 1)
        look = (
            "cmp /app.db /data/rows; md5sum /app.db; stat -c %u:%a /data/db; echo more >> /app.db"
        )
        seen = cluster.docker("exec", task.id, "sh", "-ec", look, host=task.host).stdout.split()
        assert seen == [
            hashlib.md5(content, usedforsecurity=False).hexdigest(),
            "/app.db",
            "999:700",
        ]

        cluster.stack("rm", "shop")
        said = machine.deploy(project, "--resolve-image", "never")
        assert not re.search("Copying|warning", said), said
        [task] = cluster.wait_running("shop_app", 1)
        end = cluster.docker("exec", task.id, "tail", "-c5", "/app.db", host=task.host)
        assert end.stdout == "more\n"
