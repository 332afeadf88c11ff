"""Commands and pipelines from the documents are run as they are written."""

import base64
import hashlib
import io
import os
import shutil
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import yaml

from stack.deploy.secrets.swarm_secrets import READER_IMAGE
from tests.support.github_action import run_action
from tests.support.typed_commands import blocks, replaced
from tools.lab.cluster import MANAGER, Cluster, wait_for
from tools.lab.host import ROOT, environment
from tools.support.certificates import TestAuthority
from tools.support.small_image import SMALL, busybox_archive, import_small
from tools.support.ssh_server import ssh_server

IMAGE = "stackyard/test:1"
PIPELINES = "docs/guide/pipelines.md"
PIPELINE_OF_LAST_RELEASE = (
    "stack deploy --build --store-images --atomic --require-variables --strict --protect-data "
    "--timeout 10m shop"
)
RUNNER = 2  # the host from which a pipeline reaches the manager
SWARM = 3  # the host whose engine is a Docker Swarm by itself
PASSWORD = "canary-of-the-documents"
WITH_DATA = ("run", "--rm", "--network", "none", "-v", "shop_data:/d", IMAGE)

COMPOSE = """
services:
  web:
    image: stackyard/test:1
    environment: {EDITION: "%d"}
    secrets: [pass]
    deploy:
      restart_policy: {condition: any, delay: 1s}
      update_config: {monitor: 1s}
secrets: {pass: {environment: DB_PASSWORD}}
"""


def script(block: str) -> str:
    """A block as a script that ends with the first command that fails; 10 means differences."""
    lines = []
    for line in block.splitlines():
        is_question = line.startswith("stack diff") or "--dry-run" in line
        lines.append(f"{line} || [ $? -eq 10 ]" if is_question and "||" not in line else line)
    return "\n".join(["set -eu", *lines])


class Desk:
    """A directory with a compose file, and a shell that has the client in its path."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.edition = 0
        self.edit()

    def edit(self) -> None:
        """Change the compose file, so that there is something to deploy."""
        self.edition += 1
        (self.directory / "docker-compose.yml").write_text(COMPOSE % self.edition)

    def run(self, text: str, env: Mapping[str, str] | None = None) -> str:
        """Run a script beside the lab, against the manager's socket."""
        socket = self.cluster.lab.host(MANAGER).stackd_socket
        settings = {"DOCKER_HOST": f"unix://{socket}", "DB_PASSWORD": PASSWORD, **(env or {})}
        done = subprocess.run(
            ["sh", "-c", text], cwd=self.directory, env=self._env(settings),
            capture_output=True, text=True, timeout=250, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{text}\n{done.stdout}\n{done.stderr}"
        assert PASSWORD not in done.stdout + done.stderr
        return done.stdout

    def run_in(self, host: int, text: str, env: Mapping[str, str], directory: Path) -> str:
        """Run a script inside a host of the lab, in a directory of this machine."""
        (directory / "script.sh").write_text(text)
        done = subprocess.run(
            self.cluster.lab.argv_in(
                host, "sh", "-c", 'cd "$1" && exec sh ./script.sh', "sh", str(directory)
            ),
            env=self._env(env), capture_output=True, text=True, timeout=250, check=False,
        )  # fmt: skip
        assert done.returncode == 0, f"{text}\n{done.stdout}\n{done.stderr}"
        assert PASSWORD not in done.stdout + done.stderr
        return done.stdout

    def run_on_manager(self, text: str) -> str:
        """Run a script that needs the manager's socket, and also its address in the lab."""
        env = {"DOCKER_HOST": f"unix://{self.cluster.lab.host(MANAGER).stackd_socket}"}
        return self.run_in(MANAGER, text, env, self.directory)

    def _env(self, more: Mapping[str, str]) -> dict[str, str]:
        path = f"{ROOT / '.venv/bin'}:{os.environ['PATH']}"
        return {**environment(), "PATH": path, "DOCKER_CONFIG": str(self.directory), **more}

    def shown_edition(self) -> str:
        """The edition that serves."""
        [container] = self.cluster.wait_running("shop_web", 1)
        found = self.cluster.inspect(container)["Config"]["Env"]
        return next(text for text in found if text.startswith("EDITION="))


@pytest.fixture
def desk(cluster: Cluster, tmp_path: Path) -> Iterator[Desk]:
    directory = tmp_path / "shop"
    directory.mkdir()
    yield Desk(cluster, directory)
    cluster.stack("rm", "shop", code=None)


@pytest.fixture
def tls(cluster: Cluster, tmp_path: Path) -> Iterator[Path]:
    """A client's certificate in a directory; the manager serves TCP with mutual TLS."""
    authority = TestAuthority()
    address = cluster.address(MANAGER)
    server = authority.fill(tmp_path / "server", address=address)
    files = [f"--tls{name}={server / file}.pem" for name, file in (("cacert", "ca"), ("cert", "cert"), ("key", "key"))]  # fmt: skip
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.start_stackd(MANAGER, "--host", f"tcp://{address}:2376", "--accept-tokens", *files)
    wait_for("the manager to lead", lambda: cluster.api("GET", "/swarm"))
    yield authority.fill(tmp_path / "client")
    cluster.lab.kill_stackd(MANAGER)
    cluster.lab.start_stackd(MANAGER)


def test_the_commands_for_pipelines_work(desk: Desk, tls: Path, tmp_path: Path) -> None:
    address = desk.cluster.address(MANAGER)
    socket = str(desk.cluster.lab.host(MANAGER).stackd_socket)
    at_the_manager = {
        "PATH": f"{ROOT / '.venv/bin'}:/usr/bin:/bin",
        "DOCKER_HOST": f"unix://{socket}",
    }
    token = ""
    desk.run("stack deploy -c docker-compose.yml --stable 0 shop")
    with ssh_server(tmp_path / "ssh", at_the_manager) as url:
        words = {
            "ssh://deploy@manager.example.net": url,
            "manager.example.net": address,
            "/run/stackyard/stackd.sock": socket,
        }
        for block in blocks("docs/reference/ci.md", "sh"):
            desk.edit()
            text = replaced(script(block), words)
            if "token create" in block:
                token = desk.run_on_manager(text).split()[-1]
            elif "tcp://" in block:
                put = f"rm -rf /run/ci; mkdir /run/ci; cp -r {tls} /run/ci/tls; echo {token} >/run/ci/token\n"
                env = {"DB_PASSWORD": PASSWORD}
                assert "shop_web" in desk.run_in(RUNNER, put + text, env, desk.directory)
            else:
                path = f"{tmp_path / 'ssh/bin'}:{ROOT / '.venv/bin'}:{os.environ['PATH']}"
                desk.run(text, {"PATH": path})
    desk.run("stack token rm internal")


@pytest.fixture(scope="module")
def action(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A copy of the repository as a runner gets it; installed here, as the lab reaches no PyPI."""
    copy = tmp_path_factory.mktemp("action")
    for name in ("stack", "cluster", "packaging"):
        shutil.copytree(ROOT / name, copy / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "requirements.lock", "README.md", "LICENSE"):
        shutil.copy(ROOT / name, copy)
    env = {**os.environ, "STACKYARD_PYTHON": sys.executable, "GITHUB_PATH": ""}
    env["PIP_NO_CACHE_DIR"] = "1"
    subprocess.run([copy / "packaging/ci/install.sh"], env=env, check=True)
    return copy


@pytest.fixture
def remote_token(desk: Desk) -> Iterator[str]:
    yield desk.run_on_manager(blocks(PIPELINES, "sh")[0]).strip()
    desk.run("stack token rm ci")


def test_the_command_of_a_pipeline_deploys(desk: Desk, remote_token: str) -> None:
    _, deploying = blocks(PIPELINES, "sh")
    import_small(desk.cluster.lab, RUNNER)
    (desk.directory / "Dockerfile").write_text(f"FROM {SMALL}\nENV EDITION=built\n")
    (desk.directory / "docker-compose.yml").write_text("services: {web: {build: .}}")
    for command in (PIPELINE_OF_LAST_RELEASE, deploying):
        desk.run_in(RUNNER, script(command), {"STACK_TOKEN": remote_token}, desk.directory)
        assert desk.shown_edition() == "EDITION=built"


@pytest.mark.timeout(900)  # with the installation
@pytest.mark.variant(of="test_the_command_of_a_pipeline_deploys")
def test_the_github_action_builds_and_deploys(desk: Desk, action: Path, remote_token: str) -> None:
    [document] = blocks(PIPELINES, "yaml")
    given = yaml.safe_load(document)["jobs"]["deploy"]["steps"][-1]["with"]
    import_small(desk.cluster.lab, RUNNER)
    (desk.directory / "Dockerfile").write_text(f"FROM {SMALL}\nENV EDITION=built\n")
    project = "services: {web: {build: ., environment: [DB_PASSWORD]}}"
    (desk.directory / "docker-compose.yml").write_text(project)
    inputs = {**given, "token": remote_token}
    on_runner = desk.cluster.lab.argv_in(RUNNER, "env")
    job = run_action(action, desk.directory, inputs, on_runner, variables={"DB_PASSWORD": PASSWORD})
    assert job.code == 0, job.log
    assert "shop_web" in job.summary
    assert PASSWORD not in job.log
    assert desk.shown_edition() == "EDITION=built"


@pytest.mark.timeout(900)  # with the installation
@pytest.mark.variant(of="test_the_command_of_a_pipeline_deploys")
def test_the_gitlab_job_deploys(desk: Desk, action: Path, remote_token: str) -> None:
    [document] = [b for b in blocks("docs/reference/ci.md", "yaml") if "stages" in b]
    job = yaml.safe_load(document)["deploy"]
    env = {
        **job["variables"],
        "STACK_TOKEN": remote_token,
        "DB_PASSWORD": PASSWORD,
        "CI_REGISTRY": "registry.test",
        "CI_REGISTRY_USER": "job",
        "CI_REGISTRY_PASSWORD": PASSWORD,
    }
    text = "\n".join(["set -eu", *job["script"]]).replace("/opt/stackyard", str(action))
    assert "DOCKER_AUTH_CONFIG" not in desk.run_in(RUNNER, text, env, desk.directory)
    assert desk.shown_edition() == "EDITION=1"
    assert "shop_web" in (desk.directory / job["artifacts"]["paths"][0]).read_text()


@pytest.fixture
def swarm(cluster: Cluster, tmp_path: Path) -> Iterator[Cluster]:
    """One host's engine as a Docker Swarm by itself; gives the cluster of the other two."""
    cluster.stack("cluster", "leave", "--force", host=SWARM)
    cluster.lab.kill_stackd(SWARM)
    engine = f"unix://{cluster.lab.host(SWARM).engine_socket}"
    docker = ["docker", "-H", engine]
    subprocess.run([*docker, "swarm", "init", "--advertise-addr", cluster.address(SWARM)], check=True, capture_output=True)  # fmt: skip
    yield Cluster(cluster.lab, tmp_path, (MANAGER, RUNNER))
    subprocess.run([*docker, "swarm", "leave", "--force"], check=False, capture_output=True)
    cluster.lab.start_stackd(SWARM)


RUNNING = """
version: "3.8"
services:
  web:
    image: stackyard/test:1
    environment: {GREETING: "costs 5$$"}
    secrets: [{source: pass, target: p, mode: 0400}]
    configs: [{source: conf, target: /etc/conf}]
    networks: [front]
    deploy:
      replicas: 2
      restart_policy: {condition: any, delay: 1s}
      update_config: {parallelism: 0, monitor: 1s}
      resources: {limits: {memory: 64M}}
  seldom:
    image: stackyard/test:1
    deploy: {mode: global}
    networks: [front]
    volumes: [data:/etc/kept]
volumes: {data: }
secrets: {pass: {file: ./pass.txt}}
configs: {conf: {file: ./conf.txt}}
networks: {front: {attachable: true}}
"""


def test_a_stack_moves_from_a_real_docker_swarm(swarm: Cluster, desk: Desk, tmp_path: Path) -> None:
    source = tmp_path / "source"
    source.mkdir()
    (source / "docker-compose.yml").write_text(RUNNING)
    (source / "pass.txt").write_text(PASSWORD)
    (source / "conf.txt").write_text("level=$3")
    local = {"DOCKER_HOST": "unix:///var/run/docker.sock"}
    deploy = "docker stack deploy -c docker-compose.yml --resolve-image never shop"
    desk.run_in(SWARM, f"{deploy} 2>&1", local, source)
    *_, reading, creating = blocks("docs/reference/from-swarm.md", "sh")
    desk.run_in(SWARM, f"docker tag stackyard/test:1 {READER_IMAGE}", local, source)
    manager = f"unix://{swarm.lab.host(MANAGER).stackd_socket}"
    reading = replaced(reading, {"ssh://root@new.example.com": manager})
    said = desk.run_in(SWARM, script(reading), {}, desk.directory)
    assert "secret shop_pass: copied" in said
    desk.run_in(SWARM, f"docker rmi {READER_IMAGE}", local, source)
    writer = "docker ps -q -f name=shop_seldom"
    wait_for("the task", lambda: desk.run_in(SWARM, writer, local, source))
    desk.run_in(SWARM, f"docker exec $({writer}) touch /etc/kept/file", local, source)
    saving = moving("docker.sock volume save").strip()
    desk.run_in(SWARM, f"{saving} --live", {}, desk.directory)
    desk.run(moving("-i shop_data.tar").replace("--node", "--yes --node"))
    assert swarm.docker(*WITH_DATA, "ls", "/d", host=RUNNER).stdout == "file\n"
    written = (desk.directory / "shop" / "docker-compose.yml").read_text()
    assert PASSWORD not in written
    desk.run(script(creating))
    assert {row["Name"] for row in swarm.rows("services", "shop")} == {"shop_web", "shop_seldom"}
    assert len(swarm.wait_running("shop_seldom", 2)) == 2, "global: on both hosts of the cluster"
    for container in swarm.wait_running("shop_web", 2):
        where = {"host": container.host}
        read = swarm.docker("exec", container.id, "cat", "/run/secrets/p", **where)
        assert read.stdout == PASSWORD
        read = swarm.docker("exec", container.id, "cat", "/etc/conf", **where)
        assert read.stdout == "level=$3"
        shown = swarm.inspect(container)
        assert "GREETING=costs 5$" in shown["Config"]["Env"]
        assert shown["HostConfig"]["Memory"] == 64 << 20
    with swarm.unchanged("shop_web", "shop_seldom"):
        desk.run("stack deploy -c shop/docker-compose.yml --stable 0")
    desk.run_in(SWARM, "docker stack rm shop 2>&1", local, source)
    assert "shop_front" in [one["Name"] for one in swarm.api("GET", "/networks")]


def import_reader(swarm: Cluster, name: str, directory: Path, scripts: Mapping[str, str]) -> None:
    """Give the Swarm an image with busybox, in which scripts replace some programs."""
    file = directory / "reader.tar"
    file.write_bytes(busybox_archive())
    with tarfile.open(file, "a") as tar:
        for program, text in scripts.items():
            member = tarfile.TarInfo(f"usr/local/bin/{program}")
            member.size = len(text)
            member.mode = 0o755
            tar.addfile(member, io.BytesIO(text.encode()))
    with file.open("rb") as content:
        swarm.lab.engine(SWARM, "POST", f"/images/create?fromSrc=-&repo={name}", content)


@pytest.mark.variant(of="test_a_stack_moves_from_a_real_docker_swarm")
def test_secrets_come_from_a_real_docker_swarm_which_keeps_nothing_of_it(
    swarm: Cluster, tmp_path: Path
) -> None:
    values = {"bank_key": bytes(range(256)) * 1900, "bank_pass": f"{PASSWORD}\n".encode()}
    references = []
    for name, value in values.items():
        body = {"Name": name, "Data": base64.b64encode(value).decode()}
        secret = swarm.lab.engine(SWARM, "POST", "/secrets/create", body)["ID"]
        file = {"Name": name, "UID": "0", "GID": "0", "Mode": 0o444}
        references.append({"SecretID": secret, "SecretName": name, "File": file})
    unused = {  # its image is never needed, so it may lack a shell
        "Name": "bank_web",
        "Labels": {"com.docker.stack.namespace": "bank"},
        "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": {"Image": "absent:1", "Secrets": references}},
    }
    swarm.lab.engine(SWARM, "POST", "/services/create", unused)
    import_reader(swarm, "hanging", tmp_path, {"cat": "#!/bin/sh\nsleep 300"})
    import_reader(swarm, "cutting", tmp_path, {"cat": "#!/bin/sh\necho half"})
    import_reader(swarm, "failing", tmp_path, {"sleep": "#!/nothing"})

    engine = f"unix://{swarm.lab.host(SWARM).engine_socket}"
    manager = f"unix://{swarm.lab.host(MANAGER).stackd_socket}"

    def start(image: str, out: str = "bank", usual: str = manager) -> subprocess.Popen[str]:
        options = ("-o", str(tmp_path / out), "--secrets", "--reader-image", image)
        argv = [
            "unshare",
            "-n",
            f"{ROOT}/.venv/bin/stack",
            "-H",
            engine,
            "import",
            "bank",
            *options,
        ]
        env = {**environment(), "DOCKER_HOST": usual}
        return subprocess.Popen(
            argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=env
        )

    def readers() -> list[object]:
        containers = swarm.lab.engine(SWARM, "GET", "/containers/json?all=1")
        services = swarm.lab.engine(SWARM, "GET", "/services")
        return [one for one in (*containers, *services) if "secret-reader" in str(one)]

    def ended(command: subprocess.Popen[str], code: int) -> str:
        said, _ = command.communicate()
        assert (command.returncode, readers()) == (code, []), said
        assert PASSWORD not in said
        return said

    def hanging() -> subprocess.Popen[str]:
        command = start("hanging")
        wait_for("the reader", lambda: "'State': 'running'" in str(readers()))
        return command

    assert "name one with --to" in ended(start(IMAGE, usual=engine), 2)
    assert "--reader-image names another" in ended(start("failing"), 1)
    assert "cannot read the whole of secret" in ended(start("cutting"), 1)
    command = hanging()
    command.terminate()
    ended(command, 128 + signal.SIGINT)
    with hanging() as command:
        command.kill()
    assert readers()
    assert swarm.api("GET", "/secrets?filters=%7B%22name%22:[%22bank%22]%7D") == []

    assert ended(start(IMAGE), 0).count("copied to") == len(values)
    assert ended(start(IMAGE, "again"), 0).count("already in") == len(values)
    disks = (str(swarm.lab.host(SWARM).engine_socket.parent), str(tmp_path))
    search = ("grep", "-rlF", "-D", "skip", "--exclude-dir=usr", "-e", PASSWORD, *disks)
    assert swarm.lab.enter(SWARM, *search, check=False).stdout == ""
    mounted = {name: {"external": True} for name in values}
    file = swarm.compose_file({"services": {"web": {"image": IMAGE, "secrets": [*values]}}, "secrets": mounted})  # fmt: skip
    swarm.stack("deploy", "-c", file, "--resolve-image", "never", "--stable", "0", "bank")
    for name, value in values.items():
        digest = swarm.stack("exec", "bank_web", "busybox", "md5sum", f"/run/secrets/{name}").stdout
        assert digest.split()[0] == hashlib.md5(value).hexdigest()

    swarm.stack("rm", "bank")
    swarm.stack("secret", "rm", *values)
    swarm.docker("secret", "create", "bank_pass", "-", stdin="another")
    assert "another value for bank_pass" in ended(start(IMAGE, "other"), 1)
    assert "bank_key" not in swarm.stack("secret", "ls").stdout
    swarm.stack("secret", "rm", "bank_pass")


DOCKER = "docker -H unix:///var/run/docker.sock"


def moving(word: str) -> str:
    """The block of the page on moving that has a word, for a host of the lab."""
    block = next(one for one in blocks("docs/reference/migrate.md", "sh") if word in one)
    return script(replaced(block, {"sudo docker": DOCKER, "sudo ": ""}))


def test_a_refused_archive_leaves_no_volume(desk: Desk, tmp_path: Path) -> None:
    with tarfile.open(desk.directory / "out.tar", "w") as tar:
        link = tarfile.TarInfo("out")
        link.type, link.linkname = tarfile.SYMTYPE, str(tmp_path)
        for member in (link, tarfile.TarInfo("out/escaped"), tarfile.TarInfo("../escaped")):
            tar.addfile(member)
    for option, reason in (("", "with --plain"), ("--plain", "tar cannot write the volume")):
        said = desk.run(f"cat out.tar | stack volume load {option} --node h2 fresh 2>&1 || true")
        assert reason in said
        wait_for("it to go", lambda: not desk.cluster.lab.engine(2, "GET", "/volumes")["Volumes"])
    assert not (tmp_path / "escaped").exists()
