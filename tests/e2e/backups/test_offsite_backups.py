"""A cluster with backups in an S3 bucket is destroyed, and comes back on other hosts."""

import contextlib
import shlex
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.features.backups.node.segments import LARGE_BYTES
from cluster.features.backups.rules.offsite import the_offsite
from cluster.replication.backup_file import decrypt_backup
from tests.support.restic_keys import create_repository
from tools.lab.cluster import Cluster, wait_for
from tools.lab.host import environment, kill, members
from tools.lab.lab import Lab
from tools.lab.programs import tool
from tools.lab.warm_start import WarmStarts
from tools.support.small_image import SMALL, import_small

pytestmark = pytest.mark.timeout(900)  # two clusters are set up

OLD_MANAGER, OLD_WORKER, NEW_MANAGER, NEW_WORKER = 1, 2, 3, 4
STORAGE = NEW_WORKER  # to spare a host
SECRETS = {
    "STACK_BACKUP_PASSPHRASE": "kept-outside-the-cluster",
    "AWS_ACCESS_KEY_ID": "the-id-of-the-key",
    "AWS_SECRET_ACCESS_KEY": "the-secret-of-the-key",
}
COMPOSE = """
x-service: &service
  image: stackyard/small:1
  network_mode: none
  stop_grace_period: 1s
  command: [sh, -c, 'test -e /data/file || echo empty >> /data/starts; sleep 100000 & wait']
services:
  db:
    <<: *service
    volumes: [rows:/data, uploads:/uploads]
    secrets: [word]
    deploy: {placement: {constraints: [node.role == worker]}}
  web:
    <<: *service
    volumes: [pages:/data]
    deploy: {placement: {constraints: [node.role == manager]}}
volumes:
  rows: {x-stack: {offsite: true, backups: 1}}
  uploads: {x-stack: {offsite: true}}
  pages:
    x-stack:
      offsite: true
      dump: [sh, -c, 'cat /data/file || echo nothing']
      restore: [sh, -c, 'cat > /data/file']
secrets:
  word: {environment: WORD}
"""
NO_BUCKET = (  # workers do without it
    "table inet test { chain out { type filter hook output priority 0; tcp dport 9000 drop; }; }"
)
TIMEOUT_S = 6
IMPATIENT_CLIENT = f"""
import stack.engine.transport as transport
transport.TIMEOUT_S = {TIMEOUT_S}
import stack.cli.main as cli, stack.features.backups.offsite as offsite
offsite._SLOW_S = {TIMEOUT_S}
cli.main()
"""


@pytest.fixture
def hosts_with_bucket(tmp_path: Path) -> Iterator[Cluster]:
    """Four hosts in no cluster, with Debian's restic unless this machine has one."""
    path = f"{environment()['PATH']}:{tool('restic')}/usr/bin"
    keys = f"{SECRETS['AWS_ACCESS_KEY_ID']},{SECRETS['AWS_SECRET_ACCESS_KEY']}"
    # rclone reads each directory once, when it is first asked for it
    create_repository(tmp_path / "s3/bucket/shop/cluster", SECRETS["STACK_BACKUP_PASSPHRASE"])
    (tmp_path / "s3/bucket/shop/volumes").mkdir()
    serve = (f"{tool('rclone')}/bin/rclone", "serve", "s3", "--addr=:9000", f"--auth-key={keys}")
    lab = Lab("away", subnet="10.76.37.0/24")
    with WarmStarts() as starts, contextlib.ExitStack() as servers, lab:
        lab.warm_starts = starts
        lab.down()
        lab.up(4, images=())
        for host in lab.hosts():
            lab.start_netd(host.index)
            lab.start_stackd(host.index, variables={"PATH": path})
        command = lab.argv_in(STORAGE, *serve, "--config=/dev/null", f"{tmp_path}/s3")
        servers.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        connect = "import socket; socket.create_connection(('127.0.0.1', 9000)).close()"
        wait_for("the bucket", lambda: lab.enter(STORAGE, "python3", "-c", connect))
        yield Cluster(lab, tmp_path, (OLD_MANAGER, OLD_WORKER))


def create_cheap_repositories(cluster: Cluster, directory: Path, *names: str) -> None:
    """Give volumes the repositories that the leader would create, with keys that open at once."""
    password, file = SECRETS["STACK_BACKUP_PASSPHRASE"], directory.parents[2] / "cluster.backup"
    cluster.stack("backup", "cluster", "create", str(file), env=SECRETS)
    offsite = the_offsite(decrypt_backup(file.read_bytes(), password))
    for name in names:
        create_repository(directory / "volumes" / name, password, offsite.for_node(name).password)


def outlast_the_client(cluster: Cluster, *words: str) -> None:
    """Stall the bucket until a command has waited longer than its timeout and has been killed."""

    def is_bucket(pid: int) -> bool:
        with contextlib.suppress(OSError):
            return Path(f"/proc/{pid}/comm").read_text() == "rclone\n"
        return False

    [bucket] = filter(is_bucket, members(cluster.lab.host(STORAGE)))
    socket = f"unix://{cluster.lab.host(cluster.asked).stackd_socket}"
    command = [sys.executable, "-uc", IMPATIENT_CLIENT, "-H", socket, *words]
    output: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with contextlib.ExitStack() as afterwards:
        kill(bucket, signal.SIGSTOP)
        afterwards.callback(kill, bucket, signal.SIGCONT)
        client = subprocess.Popen(command, env={**environment(), **SECRETS}, **output)
        afterwards.enter_context(client)
        afterwards.callback(client.kill)
        assert client.stdout
        first_step = client.stdout.readline()
        with contextlib.suppress(subprocess.TimeoutExpired):
            client.wait(TIMEOUT_S + 2)
        assert client.returncode is None, first_step + client.stdout.read()


def test_a_destroyed_cluster_comes_back_on_other_hosts(
    hosts_with_bucket: Cluster, tmp_path: Path
) -> None:
    cluster, lab = hosts_with_bucket, hosts_with_bucket.lab
    url, said = f"s3:http://{cluster.address(STORAGE)}:9000/bucket/shop", list[str]()

    def stack(*words: str, code: int | None = 0, host: int | None = None, **env: str) -> str:
        done = cluster.stack(*words, code=code, host=host, env=env)
        said.append(done.stdout + done.stderr)
        return said[-1]

    def inside(service: str, script: str) -> str:
        return stack("exec", f"shop_{service}", "sh", "-c", script)

    def listed(*words: str) -> list[dict[str, Any]]:
        return cluster.rows("backup", "offsite", *words)

    def join(host: int) -> None:
        token = cluster.token(host=cluster.asked)
        stack("cluster", "join", "--token", token, cluster.address(cluster.asked), host=host)
        lab.enter(host, "nft", NO_BUCKET)

    cluster.lab.init_cluster(OLD_MANAGER)
    cluster.docker("swarm", "update", "--dispatcher-heartbeat", "5s")
    join(OLD_WORKER)
    import_small(lab, OLD_MANAGER)
    lab.enter(
        OLD_MANAGER, "stack", "-H", f"unix://{lab.host(1).stackd_socket}", "image", "push", SMALL
    )
    stack("backup", "offsite", "set", url, "--keep", "last=2", **SECRETS)
    # the leader itself creates the repository of shop_pages, and adds the key for nodes
    create_cheap_repositories(cluster, tmp_path / "s3/bucket/shop", "shop_rows", "shop_uploads")
    stack(
        "deploy", "-c", cluster.compose_file(COMPOSE), "--stable", "0", "shop", WORD="open sesame"
    )
    inside("db", "echo first > /data/file; echo photo > /uploads/file")
    inside("db", f"yes video | head -c {LARGE_BYTES} > /uploads/large")
    inside("web", "echo page > /data/file")
    wait_for(
        "all to be saved",
        lambda: [one["State"] for one in listed("ls")] == ["saved"] * 4,
        pause_s=2,
    )
    stack("backup", "offsite", "run", "shop_rows")
    inside("db", "echo second > /data/file")
    stack("backup", "offsite", "run")
    good = listed("snapshots", "shop_rows")
    assert len(good) == 2, "the oldest of three is gone"
    for name in ("shop_rows", "(cluster)"):
        assert cluster.metric("stackyard_elsewhere_failing", name) == [0]
        assert cluster.metric("stackyard_elsewhere_timestamp_seconds", name)[0] > 0
        assert cluster.metric("stackyard_elsewhere_max_age_seconds", name)[0] > 3600

    lab.poweroff(OLD_MANAGER)
    lab.poweroff(OLD_WORKER)
    cluster.asked, cluster.hosts = NEW_MANAGER, (NEW_MANAGER, NEW_WORKER)
    restore = (
        "backup",
        "cluster",
        "restore",
        "--from",
        url,
        "--advertise-addr",
        cluster.address(NEW_MANAGER),
    )
    wrong_password = {**SECRETS, "STACK_BACKUP_PASSPHRASE": "not-the-one-of-before"}
    assert "the password is wrong" in stack(*restore, code=1, **wrong_password)
    outlast_the_client(cluster, *restore)
    waiting = stack(*restore, code=1, **SECRETS)
    assert "h1, h2" in waiting, "it lists the nodes that may have been removed since the backup"
    assert "shop_pages: back as of" in waiting
    assert "shop_rows: no node" in waiting
    cluster.wait_running("shop_web", 1)
    assert inside("web", "cat /data/file") == "page\n"
    assert any("backup offsite ls" in task.error for task in cluster.tasks("shop_db"))
    join(NEW_WORKER)
    cluster.wait_running("shop_db", 1, limit_s=180)
    found = inside("db", "cat /data/file /uploads/file /data/starts /run/secrets/word")
    assert found == "second\nphoto\nempty\nopen sesame", "only the very first start was empty"
    assert int(inside("db", "busybox wc -c </uploads/large")) == LARGE_BYTES

    assert "paused" in stack("backup", "offsite", "run", code=1)
    assert "backup offsite resume" in stack("cluster", "doctor", code=None)
    assert cluster.metric("stackyard_elsewhere_failing", "shop_rows") == [1]
    stack("backup", "restore", "shop_rows", "--id", good[0]["ID"])
    wait_for(
        "the older one",
        lambda: (
            cluster.stack("exec", "shop_db", "cat", "/data/file", code=None).stdout == "first\n"
        ),
    )
    stack("backup", "offsite", "set", url, "--keep", "last=1", **SECRETS)
    stack("backup", "offsite", "resume")
    for _ in range(2):
        stack("backup", "offsite", "run", "shop_rows")
    assert listed("snapshots", "shop_rows")[:-1] == good, "those of before are never removed"

    stack("backup", "offsite", "pause")
    assert all("paused" in one["State"] for one in listed("ls"))
    stack("backup", "offsite", "unset")
    assert "backup offsite unset" in stack("audit")

    said += [stack("audit"), stack("cluster", "inspect"), stack("volume", "inspect", "shop_rows")]
    for secret in SECRETS.values():
        assert secret not in "".join(said)
        places = [f"{host.directory}/stackd" for host in lab.hosts()]
        places += [*(str(host.log("stackd")) for host in lab.hosts()), f"{tmp_path}/s3"]
        assert (
            subprocess.run(["grep", "-rlF", "-Dskip", secret, *places], check=False).returncode == 1
        )


WHOLE = """
x-stack: {volumes: {offsite: true}}
x-service: &service
  image: stackyard/small:1
  network_mode: none
  stop_grace_period: 1s
  command: [sh, -c, 'touch /data/started; sleep 100000 & wait']
  healthcheck: {test: 'true', interval: 1s}
services:
  db: {<<: *service, volumes: [rows:/data]}
  web: {<<: *service, volumes: [uploads:/data]}
  export:  # it never runs, so its second volume does not exist
    image: stackyard/small:1
    network_mode: none
    command: 'true'
    volumes: ['uploads:/data:ro', out:/out]
    x-stack: {schedule: '0 0 29 2 *'}
volumes:
  out: {}
  uploads: {}
  rows:
    x-stack:
      dump: [sh, -c, 'cat /data/file || echo whole']
      restore: [sh, -c, 'tee /data/file | grep whole']
"""


def test_a_rehearsal_says_what_one_command_brings_back(
    hosts_with_bucket: Cluster, tmp_path: Path
) -> None:
    cluster, lab, spare = hosts_with_bucket, hosts_with_bucket.lab, NEW_MANAGER
    cluster.hosts = (OLD_MANAGER,)
    url = f"s3:http://{cluster.address(STORAGE)}:9000/bucket/shop"
    rehearse = f"backup cluster restore --from {url} --rehearse"

    def stack(line: str, code: int | None = 0, host: int | None = None) -> str:
        done = cluster.stack(*shlex.split(line), code=code, host=host, env=SECRETS)
        print(done.stdout + done.stderr)
        return done.stdout + done.stderr

    def write(service: str, text: str) -> None:
        cluster.stack("exec", service, "sh", "-c", f"echo {text} > /data/file")

    cluster.lab.init_cluster(OLD_MANAGER)
    import_small(lab, OLD_MANAGER)
    lab.enter(
        OLD_MANAGER, "stack", "-H", f"unix://{lab.host(1).stackd_socket}", "image", "push", SMALL
    )
    stack(f"backup offsite set {url}")
    create_cheap_repositories(cluster, tmp_path / "s3/bucket/shop", "shop_rows", "shop_uploads")
    stack(f"deploy -c {cluster.compose_file(WHOLE)} --stable 0 shop")
    write("shop_db", "cut")
    write("shop_web", "photo")
    stack("backup offsite run")
    assert "restore exited with 1" in stack("backup verify --offsite shop_rows", 1)
    packs = list((tmp_path / "s3/bucket/shop/volumes/shop_uploads/data").glob("*/*"))
    contents = {pack: pack.read_bytes() for pack in packs}
    for pack, content in contents.items():
        pack.write_bytes(bytes(len(content)))
    assert "spare host" in stack(rehearse, 1)
    failed = stack(rehearse, 1, spare).splitlines()[-1]
    assert all(name in failed for name in ("shop_rows", "shop_uploads"))

    for pack, content in contents.items():
        pack.write_bytes(content)
    cluster.wait_running("shop_db", 1)
    write("shop_db", "whole")
    stack("backup offsite run")
    stack("backup verify --offsite shop_rows")
    assert stack(rehearse, host=spare).count("its service is healthy") == 2
    window = ("--since", "0", "--until", "0s", "--filter", "event=start")
    started = lab.enter(
        spare, "docker", "events", *window, "--format", "{{.Actor.Attributes.name}}"
    )
    assert {name.partition(".")[0] for name in started.stdout.split()} == {"shop_db", "shop_web"}
    assert cluster.swarm_state(spare)["LocalNodeState"] == "inactive"
    assert not lab.engine(spare, "GET", "/containers/json?all=1")
    assert not lab.engine(spare, "GET", "/volumes")["Volumes"]

    lab.poweroff(OLD_MANAGER)
    cluster.asked, cluster.hosts = spare, (spare,)
    said = stack(
        f"backup cluster restore --from {url} --all-lost --advertise-addr {cluster.address(spare)}"
    )
    assert "shop_out" in said
    assert stack("exec shop_db cat /data/file") == "whole\n", "the command has waited for the dump"
    cluster.wait_running("shop_web", 1)
    assert stack("exec shop_web cat /data/file") == "photo\n"
    stack("backup offsite run shop_uploads")
