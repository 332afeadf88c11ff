"""Writable paths of a project follow its edits on both engines, and keep what containers write."""

import json
from pathlib import Path

from tools.lab.cluster import HOSTS, Cluster, lean, wait_for
from tools.workloads.checkouts import printed_commands
from tools.workloads.deploying_machines import laptop

CONF, FILE = "filled_dir-conf", "filled_file-app.db"
BACKED_UP = {"backups": 1, "every": "1h"}
CHECK = "grep -q rows /srv/app.db && test -s /conf/a && touch /srv/app.db /data/up /deep/up"


def is_reported(cluster: Cluster, volume: str, node: str) -> bool:
    listed = cluster.api("GET", "/stackyard/volumes")["Volumes"]
    return any((one["Name"], one["Node"]) == (volume, node) and "Labels" in one for one in listed)


def test_edits_arrive_and_written_files_stay_through_transfers(cluster: Cluster) -> None:
    def inside(script: str) -> str:
        """Run a script as the container's user."""
        [container] = cluster.wait_running("filled_app", 1)
        as_nobody = ("busybox", "nsenter", "-S", "65534", "-G", "65534")
        return cluster.enter(container, *as_nobody, "sh", "-c", script).stdout

    def write(**files: str) -> None:
        for name, text in files.items():
            (project / "conf" / name).write_text(text)

    def shell(script: str) -> str:
        done = machine.run(project, "sh", "-ec", script)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def kept(source: str, target: str) -> dict[str, object]:
        return {"type": "bind", "source": source, "target": target, "x-stack": BACKED_UP}

    app = {
        **lean(),
        "user": "nobody",
        "read_only": True,
        "volumes": [
            kept("./conf", "/conf"),
            kept("./app.db", "/srv/app.db"),
            "./conf/not/there:/deep",
            "./data:/data",
        ],
        "pre_start": [{"command": ["sh", "-c", "! grep -q broken /conf/a"]}],
        "healthcheck": {"test": ["CMD", "sh", "-c", CHECK], "interval": "1s"},
    }
    by_age = sorted(HOSTS, key=lambda host: cluster.lab.engine(host, "GET", "/version")["Version"])
    _, spare, new = (f"h{host}" for host in by_age)
    with laptop(cluster) as machine:
        project = Path(machine.directory, "filled")
        (project / "conf").mkdir(parents=True)
        (project / "compose.yaml").write_text(json.dumps({"services": {"app": app}}))
        (project / "app.db").write_text("rows")
        write(a="a1", b="b1")
        for node in (spare, new):
            cluster.stack("node", "update", "--availability", "pause", node)
        machine.deploy(project)
        cluster.stack("node", "update", "--availability", "active", new)
        assert inside("find /.stackyard-volumes /conf -type f 2>&-| sort").split() == [
            "/conf/a",
            "/conf/b",
            "/conf/not/there/up",
        ]

        inside("printf own >/conf/b; printf ,more >>/srv/app.db")
        write(a="a2", b="b2")
        with cluster.unchanged("filled_app"):
            said = machine.deploy(project, "--atomic", is_refused=True)
        assert "./conf/a, ./conf/b" in said
        assert inside("cat /conf/a /conf/b /srv/app.db") == "a1ownrows,more"
        [command] = printed_commands(said, "--overwrite")
        shell(command)
        assert "warning" not in cluster.stack("ps", "filled").stderr

        write(a="broken")
        before = cluster.container_ids("filled_app")
        machine.deploy(project, "--atomic", is_refused=True)
        assert cluster.container_ids("filled_app") == before
        assert inside("cat /conf/a /conf/b") == "a2b2", "the task of before has its files again"

        cluster.stack("backup", "run", FILE)
        cluster.stack("backup", "verify", FILE)
        cluster.stack("volume", "move", FILE, new)
        # A volume without writes is not moved: the service's next task makes it anew.
        wait_for(f"a report of {CONF} from {new}", lambda: is_reported(cluster, CONF, new))
        cluster.wait_running("filled_app", 1)  # a writer that starts during a save makes it fail
        shell(f"stack volume save {CONF} -o ../saved; stack volume load {CONF} -y -i ../saved")
        cluster.wait_running("filled_app", 1)
        write(a="a3")
        assert "not arrive" not in machine.deploy(project), "the record has followed the volume"
        assert inside("cat /conf/a /conf/b /srv/app.db") == "a3b2rows,more"
    cluster.restore()
    for name in (CONF, FILE):
        cluster.stack("backup", "rm", name, code=None)
